//! Rights, and the actions that need them.

use super::{BucketKey, Role};
use crate::limits::{TOKEN_PREFIX_BYTES_MAX, TOKEN_PREFIXES_MAX};
use crate::membership::AdminRequest;
use crate::message::changes::Subject;
use crate::message::journal_key::JournalKey;
use crate::message::library_key::is_library_key;
use crate::message::reserved_channels::is_notification_channel;
use crate::message::{DatabaseId, KeyStep, PlainRead, Request, Why, database_suffix, key_name, prefix_covers};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::LazyLock;

/// The key of each journal's head, by database.
static JOURNAL_HEADS: LazyLock<Vec<Bytes>> =
    LazyLock::new(|| DatabaseId::all().map(|database| JournalKey::Head.of(database)).collect());

/// A level of access. Each includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Rights {
    /// Read and list keys, and see the cluster's status.
    Read,
    /// Also write and delete keys. There is no write-only level: conditions and counters reveal values.
    Write,
    /// Also change the membership and the tokens.
    Admin,
}

/// The rights of a token, and the keys to which they apply.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Grant {
    /// The level.
    pub rights: Rights,
    /// A key must start with one of these, and be in its database. If there is none, all keys are allowed.
    pub prefixes: Vec<Bytes>,
}

/// An operation, reduced to the facts that authorization needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Action<'a> {
    /// Seeing members, partitions, health or metrics.
    Status,
    /// Reading a key.
    Read(&'a [u8]),
    /// Listing the keys that have this prefix.
    Scan(&'a [u8]),
    /// Learning of a prefix, such as a bucket, under which some keys may be read.
    Locate(&'a [u8]),
    /// Writing or deleting a key.
    Write(&'a [u8]),
    /// Receiving the messages of the channels that start with this.
    Subscribe(&'a [u8]),
    /// Receiving a message that a client of this database has sent to a channel.
    Receive(DatabaseId, &'a [u8]),
    /// Sending a message to a channel.
    Publish(&'a [u8]),
    /// Doing this to the keys of all databases, or to state that all clients share.
    Unlimited(Rights),
    /// Changing the membership, or listing or changing tokens.
    Admin,
    /// Receiving or installing the cluster's signing key. No grant allows it.
    Peer,
    /// Watching the requests of other clients, or disconnecting them.
    Supervise,
}

/// Why a grant is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GrantError {
    #[error("an admin token cannot be limited to prefixes, since it could create a token without the limit")]
    AdminWithPrefixes,
    #[error("a token has at most {TOKEN_PREFIXES_MAX} prefixes, each of 1 to {TOKEN_PREFIX_BYTES_MAX} bytes")]
    PrefixLimits,
}

impl Grant {
    /// A grant of these rights on all keys.
    pub fn of(rights: Rights) -> Grant {
        Grant { rights, prefixes: Vec::new() }
    }

    /// Checks the limits.
    ///
    /// # Errors
    /// A message for the operator.
    pub fn validate(&self) -> Result<(), String> {
        self.check().map_err(|error| error.to_string())
    }

    pub(super) fn check(&self) -> Result<(), GrantError> {
        if self.rights == Rights::Admin && !self.prefixes.is_empty() {
            return Err(GrantError::AdminWithPrefixes);
        }
        let is_valid = |prefix: &Bytes| (1..=TOKEN_PREFIX_BYTES_MAX).contains(&prefix.len());
        if self.prefixes.len() > TOKEN_PREFIXES_MAX || !self.prefixes.iter().all(is_valid) {
            return Err(GrantError::PrefixLimits);
        }
        Ok(())
    }

    /// True if the grant covers the action. Writing a key that describes an S3 bucket or upload also needs the right to write
    /// that bucket or object.
    pub fn allows(&self, action: Action<'_>) -> bool {
        let covers = |key: &[u8]| {
            if self.prefixes.is_empty() {
                return true;
            }
            // A function runs with the rights of any caller, so no prefix covers its library.
            if is_library_key(key) {
                return false;
            }
            // A journal has the changes of all keys of its database.
            let whole = JournalKey::database(key).map(DatabaseId::whole);
            self.prefixes.iter().any(|prefix| prefix_covers(prefix, whole.as_deref().unwrap_or(key)))
        };
        // As in Redis, channels belong to no database. Only their messages do.
        let covers_channel =
            |name: &[u8]| self.prefixes.is_empty() || self.prefixes.iter().any(|prefix| name.starts_with(key_name(prefix)));

        match action {
            Action::Status => true,
            Action::Read(key) => covers(key) || is_library_key(key),
            Action::Scan(prefix) => covers(prefix),
            Action::Locate(start) => covers(start) || self.prefixes.iter().any(|prefix| prefix_covers(start, prefix)),
            Action::Write(key) => {
                self.rights >= Rights::Write && covers(key) && governed_by(key).is_none_or(|other| covers(&other))
            }
            Action::Subscribe(channel) => covers_channel(channel),
            Action::Receive(database, channel) => {
                let mut prefixes = self.prefixes.iter().map(|prefix| DatabaseId::split(prefix));
                self.prefixes.is_empty() || prefixes.any(|(other, start)| other == database && channel.starts_with(start))
            }
            Action::Publish(channel) if is_notification_channel(channel) => self.allows(Action::Unlimited(Rights::Write)),
            Action::Publish(channel) => self.rights >= Rights::Write && covers_channel(channel),
            Action::Unlimited(rights) => self.rights >= rights && self.prefixes.is_empty(),
            Action::Admin | Action::Supervise => self.rights == Rights::Admin,
            Action::Peer => false,
        }
    }
}

/// The prefix or key on which S3 demands write rights before it changes this key, unless that is the key itself.
fn governed_by(key: &[u8]) -> Option<Vec<u8>> {
    // Every write passes here, and nearly all end with this byte comparison.
    if !key.starts_with(b".") {
        return None;
    }

    let BucketKey { bucket, role } = BucketKey::of(key)?;
    match role {
        Role::Configuration => Some(format!("{bucket}/").into_bytes()),
        Role::Upload(entry) => Some(entry.to_vec()),
        Role::Object => None,
    }
}

// No wildcard arms: a new request must not compile until it has an action.
impl<'a> Action<'a> {
    /// The action of a request. `Describe` is harmless once its reply is redacted.
    pub(crate) fn of_plain_request(request: &'a Request) -> Action<'a> {
        match request {
            Request::Write(write) => Action::Write(&write.key),
            Request::Read(PlainRead { key, .. }) | Request::Why(Why { key, .. }) => Action::Read(key),
            Request::Scan { list, .. } => Action::Scan(&list.prefix),
            Request::Query(query) => Action::Scan(&query.search.prefix),
            Request::Ring | Request::Status | Request::Describe => Action::Status,
            Request::Form(_) => Action::Peer,
        }
    }

    /// The action of following the changes of a key or a prefix.
    pub(crate) fn of_subject(subject: &'a Subject) -> Action<'a> {
        match subject {
            Subject::Key(key) => Action::Read(key),
            Subject::Prefix(prefix) => Action::Scan(prefix),
            Subject::AllDatabases => Action::Unlimited(Rights::Read),
        }
    }

    /// The action of one step of a transaction.
    pub(crate) fn of_step(step: &'a KeyStep) -> Action<'a> {
        if step.write.is_some() { Action::Write(&step.key) } else { Action::Read(&step.key) }
    }

    /// The action of a membership request.
    pub fn of_admin_request(request: &AdminRequest) -> Action<'static> {
        match request {
            AdminRequest::Inspect | AdminRequest::RoundTrips | AdminRequest::Options | AdminRequest::Counters => Action::Status,
            AdminRequest::Time | AdminRequest::Warnings | AdminRequest::Followers => Action::Status,
            AdminRequest::Activity(_) => Action::Supervise,
            AdminRequest::BackupCompleted | AdminRequest::Follower(..) => Action::Unlimited(Rights::Read),
            AdminRequest::JournalTail(database) => match JOURNAL_HEADS.get(usize::from(*database)) {
                Some(head) => Action::Read(head),
                None => Action::Unlimited(Rights::Read),
            },
            AdminRequest::Propose(_) => Action::Admin,
            AdminRequest::Exchange(_) => Action::Peer,
        }
    }
}

impl fmt::Display for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Rights::Read => "read",
            Rights::Write => "write",
            Rights::Admin => "admin",
        })
    }
}

/// For example `read rights on keys that start with "a:" or "b:"`, or `write rights on databases 1, 2`.
impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} rights", self.rights)?;

        let has_whole_databases = !self.prefixes.is_empty() && self.prefixes.iter().all(|prefix| key_name(prefix).is_empty());
        if has_whole_databases {
            let numbers: Vec<String> = self.prefixes.iter().map(|prefix| DatabaseId::of(prefix).to_string()).collect();
            let noun = if numbers.len() == 1 { "database" } else { "databases" };
            return write!(f, " on {noun} {}", numbers.join(", "));
        }

        self.prefixes.iter().enumerate().try_for_each(|(index, prefix)| {
            write!(f, " {} {}", if index == 0 { "on keys that start with" } else { "or" }, Quoted(prefix))
        })
    }
}

/// Completes "may not …".
impl fmt::Display for Action<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Status => f.write_str("see the cluster's status"),
            Action::Read(key) => write!(f, "read {}", Quoted(key)),
            Action::Scan([]) => f.write_str("list all keys; scan one of its prefixes"),
            Action::Scan(prefix) => write!(f, "list the keys that start with {}", Quoted(prefix)),
            Action::Locate(prefix) if key_name(prefix).is_empty() => {
                write!(f, "read any key in database {}", DatabaseId::of(prefix))
            }
            Action::Locate(prefix) => write!(f, "read any key that starts with {}", Quoted(prefix)),
            Action::Write(key) if is_library_key(key) => {
                f.write_str("change function libraries, which needs write rights on all keys")
            }
            Action::Write(key) => match governed_by(key) {
                Some(other) => {
                    write!(f, "write {}, which belongs to S3 and also needs write rights on {}", Quoted(key), Quoted(&other))
                }
                None => write!(f, "write {}", Quoted(key)),
            },
            Action::Subscribe(channel) => write!(f, "subscribe to the channels that start with {}", Quoted(channel)),
            Action::Receive(database, channel) => write!(f, "receive the messages of {} in database {database}", Quoted(channel)),
            Action::Publish(channel) => write!(f, "publish to the channel {}", Quoted(channel)),
            Action::Unlimited(rights) => write!(f, "{rights} all keys"),
            Action::Admin => f.write_str("manage members or tokens; use an admin token"),
            Action::Supervise => f.write_str("watch or disconnect other clients; use an admin token"),
            Action::Peer => f.write_str("act as a peer; use a peer's --tls-cert, --tls-key and --secret-file, without a token"),
        }
    }
}

/// A key for an error message: escaped, and cut off if it is long.
struct Quoted<'a>(&'a [u8]);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const BYTES_MAX: usize = 64;
        if let Some(database) = JournalKey::database(self.0) {
            return write!(f, "all of serial database {database}");
        }

        let name = key_name(self.0);
        let ellipsis = if name.len() > BYTES_MAX { "..." } else { "" };
        write!(f, "\"{}{ellipsis}\"{}", name[..name.len().min(BYTES_MAX)].escape_ascii(), database_suffix(self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_of_whole_databases_names_no_prefix() {
        let text = |prefixes: Vec<Bytes>| Grant { rights: Rights::Write, prefixes }.to_string();
        let database = |number: i64| DatabaseId::new(number).unwrap();
        assert_eq!(text(vec![]), "write rights");
        assert_eq!(text(vec![database(0).whole()]), "write rights on database 0");
        assert_eq!(text(vec![database(1).whole(), database(2).whole()]), "write rights on databases 1, 2");
        assert_eq!(text(vec![database(1).key(b"a:")]), r#"write rights on keys that start with "a:" in database 1"#);
    }

    #[cfg(feature = "server")]
    #[test]
    fn any_grant_reads_libraries_and_only_one_for_all_keys_writes_them() {
        use crate::message::library_key::LibraryKey;

        for key in [LibraryKey::Version, LibraryKey::Sources].map(LibraryKey::to_bytes) {
            for prefixes in [vec![key.clone()], vec![key.slice(..1)], DatabaseId::all().map(DatabaseId::whole).collect()] {
                let grant = Grant { rights: Rights::Write, prefixes };
                assert!(grant.allows(Action::Read(&key)) && !grant.allows(Action::Write(&key)), "{grant}");
            }
            assert!(!Grant::of(Rights::Read).allows(Action::Write(&key)));
            assert!(Grant::of(Rights::Write).allows(Action::Write(&key)));
        }
    }

    #[test]
    fn the_refusal_of_a_whole_database_names_it() {
        for number in [0, 1] {
            let prefix = DatabaseId::new(number).unwrap().key(b"");
            assert_eq!(Action::Locate(&prefix).to_string(), format!("read any key in database {number}"));
        }
    }
}
