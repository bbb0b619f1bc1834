//! The memory that serial databases need, and the limits that the peers of a cluster set them.

use super::shared_options::{self, SERIAL_EVICT_OPTION};
use super::size::{format_size, parse_size};
use crate::client::Client;
use crate::limits::{MEMORY_BYTES_BASELINE, MEMORY_BYTES_MIN};
use crate::ops::redis::{ALARM_PERCENT, bytes_to_reserve};
use crate::server::SERIAL_MEMORY_OPTION;
use crate::storage::Memory;
use futures_util::future::join_all;

/// An advised `--memory` is a multiple of this.
const ADVICE_STEP_BYTES: u64 = 32 << 20;

/// The limits of the members that respond and open the serial port. Keys within them may still be refused, since only the peers
/// know what else they hold.
#[derive(Default)]
pub(super) struct SerialCapacity(Vec<PeerLimit>);

/// The option that limits the serial databases of a peer, with its value in bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PeerLimit {
    SerialMemory(u64),
    Memory(u64),
}

impl SerialCapacity {
    pub async fn fetch(client: &Client) -> SerialCapacity {
        let Ok(table) = client.ring_table().await else { return SerialCapacity::default() };
        let limits = join_all(table.members.iter().map(|member| PeerLimit::fetch(client, &member.address))).await;
        SerialCapacity(limits.into_iter().flatten().collect())
    }

    /// The reason why keys of this size cannot fit, if there is one.
    pub fn refusal(&self, key_bytes: u64) -> Option<String> {
        Some(match self.0.iter().copied().filter(|limit| limit.is_exceeded_by(key_bytes)).min()? {
            PeerLimit::SerialMemory(bytes) => format!("the keys exceed the --serial-memory of {}", format_size(bytes)),
            PeerLimit::Memory(bytes) => format!("the keys exceed the room in a --memory of {}", format_size(bytes)),
        })
    }
}

impl PeerLimit {
    async fn fetch(client: &Client, address: &str) -> Option<PeerLimit> {
        let options = shared_options::fetch(client, address).await;
        if let Some(size) = options.get(SERIAL_MEMORY_OPTION) {
            return parse_size(size).ok().map(PeerLimit::SerialMemory);
        }

        let has_serial_port = options.contains_key(SERIAL_EVICT_OPTION);
        if !has_serial_port {
            return None;
        }
        Some(PeerLimit::Memory(client.status_at(address).await.ok()?.member.memory_bytes_max))
    }

    fn is_exceeded_by(self, key_bytes: u64) -> bool {
        match self {
            PeerLimit::SerialMemory(bytes) => key_bytes > bytes,
            PeerLimit::Memory(bytes) => memory_filled_by(key_bytes) > bytes,
        }
    }
}

/// The `--memory` with which a peer holds serial keys of this size without an alarm, if it holds nothing else. Both are in bytes.
pub(super) fn advised_memory(key_bytes: u64) -> u64 {
    memory_filled_by(key_bytes.div_ceil(ALARM_PERCENT) * 100).next_multiple_of(ADVICE_STEP_BYTES).max(MEMORY_BYTES_MIN)
}

/// The `--memory` at which keys of this size reach the limit.
fn memory_filled_by(key_bytes: u64) -> u64 {
    let reserved = bytes_to_reserve(usize::try_from(key_bytes).unwrap_or(usize::MAX));
    Memory::bytes_max_to_hold(reserved as u64 + MEMORY_BYTES_BASELINE as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advised_memory_keeps_the_keys_below_the_alarm() {
        assert_eq!([0, 92, 93, 1_020].map(|mebibytes: u64| advised_memory(mebibytes << 20) >> 20), [128, 256, 288, 2_048]);
    }

    #[test]
    fn a_refusal_names_a_limit_that_the_keys_exceed() {
        let capacity = SerialCapacity(vec![PeerLimit::SerialMemory(200 << 20), PeerLimit::Memory(256 << 20)]);
        assert_eq!(capacity.refusal(115 << 20), None);
        assert!(capacity.refusal(116 << 20).unwrap().ends_with("--memory of 256MiB"));
        assert!(capacity.refusal(201 << 20).unwrap().ends_with("--serial-memory of 200MiB"));
    }
}
