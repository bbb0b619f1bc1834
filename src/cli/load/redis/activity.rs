//! Tells whether clients still write to a source.

use super::Exit;
use super::backlog::Writes;
use super::connection::number_in;
use super::continuity::{calls, own_deletions};
use super::feed::Feed;
use super::server::Server;
use super::source::Source;

/// The usual commands that the replication stream shows in the same way as an expiry or an eviction.
const DELETING_COMMANDS: [&str; 4] = ["del", "getdel", "hdel", "unlink"];

/// The counts of each server at the start of a period.
pub(super) struct Activity(Vec<Counts>);

#[derive(Default)]
struct Counts {
    writes: Writes,
    own_deletions: u64,
    expired_keys: u64,
    deleting_calls: u64,
    may_expire_elsewhere: bool,
    /// The time of the last snapshot, and the changes since. Expiries do not count.
    unsaved: Option<(u64, u64)>,
}

impl Activity {
    pub async fn watch(source: &mut Source) -> Result<Activity, Exit> {
        source.check().await?;
        Ok(Activity(source.servers.iter().map(Counts::of).collect()))
    }

    /// Returns true if the feeds are whole, and show no client's write to a selected key in the period.
    pub async fn is_quiet(&self, source: &mut Source) -> Result<bool, Exit> {
        let Activity(ends) = Activity::watch(source).await?;
        // A feed runs ahead of INFO, so only a later reply covers all of the server's own deletions in it.
        let Activity(later) = Activity::watch(source).await?;

        let is_quiet = self.0.iter().zip(ends).zip(later).all(|((start, end), later)| {
            end.writes.by_clients == start.writes.by_clients && has_only_own_deletions(start, &end, &later)
        });
        Ok(is_quiet && !source.feeds().any(Feed::has_gap))
    }

    /// True if the servers themselves had counted no change of any key at their latest check, not even one without a notification.
    pub fn has_no_changes(&self, source: &Source) -> bool {
        self.0
            .iter()
            .zip(&source.servers)
            .all(|(start, server)| start.unsaved.is_some() && start.unsaved == Counts::of(server).unsaved)
    }
}

impl Counts {
    fn of(server: &Server) -> Counts {
        let info = &server.continuity.info;
        Counts {
            writes: server.feed.as_ref().map(Feed::writes).unwrap_or_default(),
            own_deletions: own_deletions(info),
            expired_keys: number_in(info, "expired_keys").unwrap_or(0),
            deleting_calls: DELETING_COMMANDS.iter().map(|name| calls(info, name)).fold(0, u64::saturating_add),
            may_expire_elsewhere: server.continuity.may_expire_elsewhere(),
            unsaved: number_in(info, "rdb_last_save_time").zip(number_in(info, "rdb_changes_since_last_save")),
        }
    }
}

/// True if expiries and evictions account for the deletions of selected keys in the replication stream.
fn has_only_own_deletions(start: &Counts, end: &Counts, later: &Counts) -> bool {
    let selected = end.writes.by_either - start.writes.by_either;
    let elsewhere = end.writes.by_either_elsewhere - start.writes.by_either_elsewhere;
    let own = later.own_deletions.saturating_sub(start.own_deletions);

    let have_clients_deleted = later.deleting_calls != start.deleting_calls || selected + elsewhere > own;
    if elsewhere == 0 || !have_clients_deleted {
        return selected <= own;
    }

    // The server counts its own deletions of all keys together, so those that may be of other keys prove nothing.
    if start.may_expire_elsewhere || later.may_expire_elsewhere {
        return selected == 0;
    }
    selected <= later.expired_keys.saturating_sub(start.expired_keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiries_and_evictions_of_other_keys_hide_no_client() {
        let deletions = |by_either, by_either_elsewhere| Writes { by_either, by_either_elsewhere, ..Writes::default() };
        let is_quiet = |end: Counts| has_only_own_deletions(&Counts::default(), &end, &end);

        let evictions = Counts { own_deletions: 9, ..Counts::default() };
        assert!(is_quiet(Counts { writes: deletions(1, 8), ..evictions }));
        assert!(!is_quiet(Counts { writes: deletions(1, 9), ..evictions }));

        let expiries = Counts { expired_keys: 9, deleting_calls: 1, may_expire_elsewhere: true, ..evictions };
        assert!(!is_quiet(Counts { writes: deletions(1, 8), ..expiries }));
        assert!(is_quiet(Counts { writes: deletions(0, 10), ..expiries }));
        assert!(is_quiet(Counts { writes: deletions(9, 1), may_expire_elsewhere: false, ..expiries }));
    }
}
