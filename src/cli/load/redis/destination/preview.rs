//! Reads a snapshot beforehand for a cluster that has not been upgraded, so that a load which needs the upgrade writes nothing.

use super::super::{Batch, SERIAL_VALUE_BYTES_MAX, Sink, pump, snapshot};
use super::{Destination, Exit, Port};
use std::fs::File;
use std::path::Path;

struct Preview<'a>(&'a Destination);

impl Destination {
    /// Fails if the snapshot has data that needs a later protocol. A pipe passes, since it can be read only once.
    pub async fn preview(&self, path: &Path) -> Result<(), Exit> {
        let writes_journals = matches!(self.port, Port::Serial(_)) && !self.summary.is_verification;
        if !writes_journals || self.compatibility.check_field_expiries().is_ok() || path == Path::new("-") || !path.is_file() {
            return Ok(());
        }

        let file = File::open(path).map_err(|error| Exit::new(Exit::USAGE, format!("cannot read {path:?}: {error}")))?;
        let reader = snapshot::open(file, SERIAL_VALUE_BYTES_MAX)?;
        let end = pump(async |sender| snapshot::read(reader, sender).await, &mut Preview(self)).await?;

        if !end.libraries.is_ok_and(|sources| sources.is_empty()) && self.reason_to_skip_libraries().is_none() {
            self.compatibility.check_libraries()?;
        }
        Ok(())
    }
}

impl Sink for Preview<'_> {
    async fn take(&mut self, batch: Batch) -> Result<(), Exit> {
        let Preview(destination) = self;
        let now_ms = destination.clock.earliest_ms();
        for mut entry in destination.lister.selection.apply(batch).entries {
            entry.remove_expired_fields(now_ms);
            if !entry.has_expired(now_ms) && !entry.field_expiries.is_empty() {
                destination.compatibility.check_field_expiries()?;
            }
        }
        Ok(())
    }
}
