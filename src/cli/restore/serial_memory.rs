//! Tells how much memory the serial databases of a backup need, if the cluster has too little.

use crate::cli::serial_capacity::{SerialCapacity, advised_memory};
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
        if self.refusal.is_none() {
            self.refusal = SerialCapacity::fetch(client).await.refusal(self.needed_bytes);
        }
        self.refusal.is_none()
    }

    /// Fails if a database has been refused.
    pub fn finish(self) -> Result<(), Failure> {
        let Some(refusal) = self.refusal else { return Ok(()) };
        let needed = format_size(self.needed_bytes.next_multiple_of(1 << 20));
        let memory = format_size(advised_memory(self.needed_bytes));
        let message = format!(
            "{refusal}; the backup's serial databases need {needed} beside any other keys. Alone, they fit a --memory of {memory}, \
             unless --serial-memory limits them"
        );
        Err(Failure::new(FailureKind::TooLarge, message))
    }
}
