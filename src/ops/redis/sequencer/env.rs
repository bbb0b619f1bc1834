//! The dependencies that a sequencer shares with its parts.

use super::inbox::Inbox;
use super::{SerialDatabases, SerialUsage};
use crate::message::DatabaseId;
use crate::ops::journal::Journal;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::script::{Clock, Engine};
use std::rc::Rc;
use std::sync::Arc;

/// The handles of one database at one peer. None of them is replaced while its sequencer runs.
pub(super) struct Env<'a, B> {
    pub databases: &'a SerialDatabases,
    pub journal: Journal<'a, B>,
    pub engine: Rc<Engine>,
    /// The processor time of this thread.
    pub clock: Rc<dyn Clock>,
}

impl<'a, B: RedisBackend> Env<'a, B> {
    pub fn new(
        databases: &'a SerialDatabases,
        database: DatabaseId,
        backend: &'a B,
        engine: Rc<Engine>,
        clock: Rc<dyn Clock>,
    ) -> Self {
        let loaded_bytes = Some(&databases.usage.loaded_bytes[database.index()]);
        let journal = Journal { backend, database, settings: databases.settings.journal, loaded_bytes };
        Env { databases, journal, engine, clock }
    }

    pub fn database(&self) -> DatabaseId {
        self.journal.database
    }

    pub fn backend(&self) -> &'a B {
        self.journal.backend
    }

    pub fn runtime(&self) -> &'a B::Runtime {
        self.journal.backend.runtime()
    }

    pub fn inbox(&self) -> &'a Arc<Inbox> {
        &self.databases.inboxes[self.database().index()]
    }

    pub fn usage(&self) -> &'a SerialUsage {
        &self.databases.usage
    }
}
