//! Tells how much memory the serial databases of a backup need, if the cluster has too little.

use crate::cli::shared_options;
use crate::cli::size::format_size;
use crate::client::Client;
use crate::message::{Failure, FailureKind};
use crate::serial::Dataset;

/// The serial databases that a restore has read so far.
#[derive(Default)]
pub(super) struct SerialMemory {
    needed_bytes: u64,
    /// Why the first of them was not restored. The later ones are then only measured.
    pub refusal: Option<String>,
}

impl SerialMemory {
    /// Counts a database, and returns false if it cannot fit. The peers would refuse it too, but only once a part has filled them.
    pub async fn admit(&mut self, client: &Client, source: &Dataset) -> bool {
        self.needed_bytes += source.memory_bytes() as u64;
        if self.refusal.is_none()
            && let Some(bytes_max) = shared_options::serial_memory_bytes(client).await
            && self.needed_bytes > bytes_max
        {
            self.refusal = Some(format!("the keys exceed the --serial-memory of {}", format_size(bytes_max)));
        }
        self.refusal.is_none()
    }

    /// Fails if a database has been refused.
    pub fn finish(self) -> Result<(), Failure> {
        let Some(refusal) = self.refusal else { return Ok(()) };
        let needed = format_size(self.needed_bytes.next_multiple_of(1 << 20));
        let message = format!(
            "{refusal}; the backup's serial databases need {needed} of --serial-memory beside any other keys, and --memory must \
             be at least twice that"
        );
        Err(Failure::new(FailureKind::TooLarge, message))
    }
}
