//! Copies or compares the function libraries, which only the serial port runs.

use super::super::snapshot::Sources;
use super::{Destination, Exit, Port};
use crate::cli::libraries::LibraryReport;
use crate::message::RestoreMode;

impl Destination {
    /// Makes henge have the libraries of the source. A second call also deletes those that the source has dropped since the first.
    pub async fn take_libraries(&mut self, sources: Sources) -> Result<(), Exit> {
        if sources.as_ref().is_ok_and(Vec::is_empty) && self.library_sources.is_empty() {
            return Ok(());
        }
        if let Some(reason) = self.reason_to_skip_libraries() {
            self.summary.note(format!("the Redis functions are left out, {reason}"));
            return Ok(());
        }

        let sources = sources.map_err(|reason| Exit::new(Exit::REFUSED, format!("cannot load the Redis functions: {reason}")))?;
        let client = &self.lister.client;
        let patience = &self.lister.patience;
        let report = if self.summary.is_verification {
            LibraryReport::verify(client, patience, &sources).await?
        } else {
            let outdated = Vec::from_iter(self.library_sources.iter().filter(|source| !sources.contains(source)).cloned());
            LibraryReport::write(client, patience, &sources, &outdated, RestoreMode::Replace).await?
        };

        self.summary.libraries.update(report);
        self.library_sources = sources;
        Ok(())
    }

    fn reason_to_skip_libraries(&self) -> Option<&'static str> {
        match self.port {
            Port::Sharded(_) => Some("since only the serial port runs them; try --serial"),
            Port::Serial(_) if !self.lister.selection.covers_all_names() => Some("since --match or --exclude selects only keys"),
            Port::Serial(_) => None,
        }
    }
}
