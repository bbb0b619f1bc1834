//! The flags that limit a backup, a restore or an export to some keys.

use super::{Exit, output};
use crate::limits::KEY_BYTES_MAX;
use crate::message::changes::Subject;
use crate::message::{DatabaseId, Quorum, key_name, prefix_covers};
use crate::ops::Scan;
use crate::serial::Dataset;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ffi::OsString;

#[derive(clap::Args, Clone, Debug)]
pub(super) struct KeyFilterFlags {
    /// Only the keys that start with this
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: OsString,
    /// Only this Redis database [default: 0 with --prefix, otherwise all]
    #[arg(long, value_name = "NUMBER")]
    db: Option<DatabaseId>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum KeyFilter {
    AllDatabases,
    Prefix(Bytes),
}

impl KeyFilterFlags {
    pub(super) fn parse(&self) -> Result<KeyFilter, Exit> {
        let prefix = self.db.unwrap_or_default().key(self.prefix.as_encoded_bytes());
        match prefix.len() {
            0 if self.db.is_none() => Ok(KeyFilter::AllDatabases),
            ..=KEY_BYTES_MAX => Ok(KeyFilter::Prefix(prefix)),
            length => Err(Exit::new(Exit::USAGE, format!("a prefix must be at most {KEY_BYTES_MAX} bytes, got {length}"))),
        }
    }

    /// Names the databases whose keys were passed over for lack of `--db`. That is an error if no key at all was selected.
    pub(super) fn report_other_databases(&self, databases: &BTreeSet<DatabaseId>, selected_keys: u64) -> Result<(), Exit> {
        if self.db.is_some() || databases.is_empty() {
            return Ok(());
        }

        let names = Vec::from_iter(databases.iter().map(|database| format!("database {database}"))).join(", ");
        let message = format!("--prefix covers only database 0, but there are such keys in {names}; select one with --db");
        if selected_keys == 0 {
            return Err(Exit::new(Exit::REFUSED, message));
        }
        output::eprint_line(format!("note: {message}"));
        Ok(())
    }

    /// Explains an empty result of a command that has not looked into the other databases.
    pub(super) fn explain_if_empty(&self, selected_keys: u64) {
        if selected_keys == 0 && self.db.is_none() && !self.prefix.is_empty() {
            output::eprint_line("note: --prefix covers only database 0; select another with --db");
        }
    }
}

impl KeyFilter {
    /// The bytes with which all of its keys start.
    pub(super) fn prefix(&self) -> Bytes {
        match self {
            KeyFilter::AllDatabases => Bytes::new(),
            KeyFilter::Prefix(prefix) => prefix.clone(),
        }
    }

    /// Its keys, as the change feed names them.
    pub(super) fn subject(&self) -> Subject {
        match self {
            KeyFilter::AllDatabases => Subject::AllDatabases,
            KeyFilter::Prefix(prefix) => Subject::Prefix(prefix.clone()),
        }
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        match self {
            KeyFilter::AllDatabases => true,
            KeyFilter::Prefix(prefix) => prefix_covers(prefix, key),
        }
    }

    /// True if a key's name has the prefix, but its database is not selected.
    pub(super) fn misses_only_database(&self, database: DatabaseId, name: &[u8]) -> bool {
        match self {
            KeyFilter::AllDatabases => false,
            KeyFilter::Prefix(prefix) => database != DatabaseId::of(prefix) && name.starts_with(key_name(prefix)),
        }
    }

    /// The databases in which it selects keys.
    pub(super) fn databases(&self) -> impl Iterator<Item = DatabaseId> {
        DatabaseId::all().filter(|database| *self == KeyFilter::AllDatabases || *database == DatabaseId::of(&self.prefix()))
    }

    /// The selected keys of one of those databases.
    pub(super) fn extract(&self, dataset: Dataset) -> Dataset {
        dataset.extract(key_name(&self.prefix()))
    }

    /// A scan of its keys, outside the serial databases.
    pub(super) fn scan(&self, r: Quorum) -> Scan {
        Scan { r, spans_databases: *self == KeyFilter::AllDatabases, ..Scan::of(self.prefix()) }
    }
}
