//! Which keys of Redis a load takes, and the database of henge that gets them.

use super::{Batch, Exit, KeyName};
use crate::message::DatabaseId;
use crate::message::glob::Pattern;
use bytes::Bytes;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

/// The flags that make a [`Selection`].
#[derive(clap::Args, Clone, Default, Debug)]
pub(super) struct SelectionOptions {
    /// Take only the keys that match this pattern of Redis, such as 'session:*'. May be repeated
    #[arg(long = "match", value_name = "PATTERN", help_heading = "Redis")]
    include: Vec<OsString>,
    /// Leave out the keys that match this pattern. May be repeated
    #[arg(long, value_name = "PATTERN", help_heading = "Redis")]
    exclude: Vec<OsString>,
    /// Take only this database of Redis [default: that of the URL, or all]
    #[arg(long, value_name = "NUMBER", help_heading = "Redis")]
    from_db: Option<u64>,
    /// Put the keys into this database of henge. Needs --from-db, or a database in the URL [default: the same as in Redis]
    #[arg(long, value_name = "NUMBER", help_heading = "Redis")]
    to_db: Option<DatabaseId>,
}

/// The default takes every key, and keeps its database.
#[derive(Clone, Default, Debug)]
pub(super) struct Selection {
    /// Empty for all names.
    include: Arc<[Pattern]>,
    exclude: Arc<[Pattern]>,
    /// `None` for all.
    source: Option<u64>,
    /// Set only together with `source`, so that two databases are never merged.
    target: Option<DatabaseId>,
}

impl SelectionOptions {
    pub fn is_set(&self) -> bool {
        !self.include.is_empty() || !self.exclude.is_empty() || self.from_db.is_some() || self.to_db.is_some()
    }
}

impl Selection {
    pub fn new(options: &SelectionOptions, url_database: Option<u64>) -> Result<Selection, Exit> {
        if let (Some(of_flag), Some(of_url)) = (options.from_db, url_database)
            && of_flag != of_url
        {
            return Err(Exit::new(
                Exit::USAGE,
                format!("--from-db is {of_flag}, but the URL has database {of_url}; give only one"),
            ));
        }

        let source = options.from_db.or(url_database);
        if options.to_db.is_some() && source.is_none() {
            return Err(Exit::new(Exit::USAGE, "--to-db would merge all databases of Redis; choose one, as with --from-db 0"));
        }

        let include = compile("--match", &options.include)?;
        let exclude = compile("--exclude", &options.exclude)?;
        Ok(Selection { include, exclude, source, target: options.to_db })
    }

    pub fn covers_database(&self, database: u64) -> bool {
        self.source.is_none_or(|only| only == database)
    }

    pub fn covers_whole_database(&self, database: u64) -> bool {
        self.covers_database(database) && self.covers_all_names()
    }

    pub fn covers_all_names(&self) -> bool {
        self.include.is_empty() && self.exclude.is_empty()
    }

    pub fn covers_name(&self, name: &[u8]) -> bool {
        let is_in = |patterns: &[Pattern]| patterns.iter().any(|pattern| pattern.matches(name));
        (self.include.is_empty() || is_in(&self.include)) && !is_in(&self.exclude)
    }

    /// True if the load takes this key of the source.
    pub fn covers(&self, key: &KeyName) -> bool {
        self.covers_database(key.database) && self.covers_name(&key.name)
    }

    /// A prefix that all selected names share.
    pub fn prefix(&self) -> &[u8] {
        self.include.iter().map(Pattern::literal_prefix).reduce(common_prefix).unwrap_or_default()
    }

    /// A pattern for SCAN that matches at least the selected names. It only tests a prefix, on which all servers agree.
    pub fn scan_pattern(&self) -> Option<Bytes> {
        let prefix = self.prefix();
        if prefix.is_empty() { None } else { Some(Pattern::text_for_prefix(prefix).into()) }
    }

    /// The database of the source whose keys go to this one of henge, if any.
    pub fn source_of(&self, database: DatabaseId) -> Option<u64> {
        let number = database.index() as u64;
        let source = self.source.unwrap_or(number);
        if self.target_of(source) == number { Some(source) } else { None }
    }

    fn target_of(&self, source: u64) -> u64 {
        self.target.map_or(source, |target| target.index() as u64)
    }

    /// Keeps the selected keys of a batch, and gives them their databases in henge.
    pub fn apply(&self, mut batch: Batch) -> Batch {
        batch.entries.retain(|entry| self.covers_database(entry.database) && self.covers_name(&entry.name));
        batch.missing.retain(|key| self.covers(key));

        for entry in &mut batch.entries {
            entry.database = self.target_of(entry.database);
        }
        for key in &mut batch.missing {
            key.database = self.target_of(key.database);
        }
        batch
    }
}

fn compile(flag: &str, texts: &[OsString]) -> Result<Arc<[Pattern]>, Exit> {
    let patterns: Result<Arc<[Pattern]>, _> = texts.iter().map(|text| Pattern::new(text.as_bytes())).collect();
    patterns.map_err(|error| Exit::new(Exit::USAGE, format!("{flag}: {error}")))
}

fn common_prefix<'a>(first: &'a [u8], second: &'a [u8]) -> &'a [u8] {
    &first[..first.iter().zip(second).take_while(|(a, b)| a == b).count()]
}
