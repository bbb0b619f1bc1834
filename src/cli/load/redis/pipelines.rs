//! Divides keys into pipelines whose replies fit the free memory of a server.
//!
//! A server holds the replies of a pipeline in its memory, where they count towards `maxmemory`. A cache evicts keys to make room
//! for them, and any other server refuses its clients' writes. So the size of each value is learnt before the value is asked for.

use super::Exit;
use super::connection::{Info, number_in};
use super::link::Link;
use crate::cli::redis_reply::Reply;
use bytes::Bytes;

const PIPELINE_BYTES_MAX: usize = 1 << 20;
/// Replies of this size fit the buffer that every connection has, and so take no further memory.
const PIPELINE_BYTES_MIN: usize = 8 << 10;
/// A pipeline takes at most one of this many parts of the free memory. A payload can be several times as large as a packed value.
const FREE_MEMORY_PARTS: u64 = 8;
/// The commands and replies for a key, besides its name and its value.
const KEY_OVERHEAD_BYTES: usize = 128;
const PAGE_KEYS_MAX: usize = 1_000;
/// The elements of a collection from which the server estimates its size.
const SOME_ELEMENTS: &str = "64";
const ALL_ELEMENTS: &str = "0";
/// A collection with a smaller estimate has no more elements than the sample.
const EXACT_ESTIMATE_BYTES_MAX: usize = 1 << 10;

/// The free memory of a server without `maxmemory`.
const UNLIMITED: u64 = u64::MAX;

pub(super) enum Pipeline<'a> {
    Keys(&'a [Bytes]),
    /// A key that must not be read, since its reply alone would exceed the free memory.
    NoRoom(&'a Bytes),
}

pub(super) struct Pipelines {
    free_bytes: u64,
    bytes_max: usize,
    /// False once the server has refused to tell a size. Each key is then read alone.
    knows_sizes: bool,
    was_full: bool,
    evicted_at_start: u64,
}

impl Pipelines {
    pub async fn new(link: &mut Link) -> Result<Pipelines, Exit> {
        let evicted_at_start = evicted_keys(link).await?;
        Ok(Pipelines { free_bytes: 0, bytes_max: PIPELINE_BYTES_MIN, knows_sizes: true, was_full: false, evicted_at_start })
    }

    /// Adapts to the server's free memory, and returns the number of keys to handle before the next call.
    pub async fn next_page(&mut self, link: &mut Link) -> Result<usize, Exit> {
        self.free_bytes = free_bytes(&link.info(&["memory"]).await?);
        let share = self.free_bytes / FREE_MEMORY_PARTS;
        self.bytes_max = share.clamp(PIPELINE_BYTES_MIN as u64, PIPELINE_BYTES_MAX as u64) as usize;
        self.was_full |= self.bytes_max == PIPELINE_BYTES_MIN;
        Ok(PAGE_KEYS_MAX.min(self.bytes_max / KEY_OVERHEAD_BYTES))
    }

    /// Divides a page of keys of the selected database. A key that exceeds a pipeline is read alone.
    pub async fn divide<'a>(&mut self, link: &mut Link, names: &'a [Bytes]) -> Result<Vec<Pipeline<'a>>, Exit> {
        // An estimate can miss a large element, but measuring a whole page of large collections at once would stall the server.
        let estimates = self.measure(link, names, SOME_ELEMENTS).await?;

        let mut pipelines = Vec::new();
        for (names, estimates) in self.split(names, &estimates) {
            let is_exact = estimates.iter().all(|bytes| *bytes <= EXACT_ESTIMATE_BYTES_MAX);
            if is_exact || (names.len() == 1 && self.free_bytes == UNLIMITED) {
                pipelines.push(Pipeline::Keys(names));
                continue;
            }

            let sizes = self.measure(link, names, ALL_ELEMENTS).await?;
            for (names, sizes) in self.split(names, &sizes) {
                // A cache in its steady state has no free memory at all, and must still be readable.
                let has_room = sizes[0] <= PIPELINE_BYTES_MAX || sizes[0] as u64 <= self.free_bytes;
                pipelines.push(if has_room { Pipeline::Keys(names) } else { Pipeline::NoRoom(&names[0]) });
            }
        }
        Ok(pipelines)
    }

    /// Notes on what the operator should know about the reading, once it has ended.
    pub async fn notes(&self, link: &mut Link) -> Result<Vec<String>, Exit> {
        let mut notes = Vec::new();
        if !self.knows_sizes {
            notes.push("the server refuses MEMORY USAGE, so its keys were read one at a time".into());
        }
        if self.was_full {
            notes.push("the server is near its maxmemory, so it was read in small steps".into());
        }

        let evicted = evicted_keys(link).await?.saturating_sub(self.evicted_at_start);
        if evicted > 0 {
            notes.push(format!(
                "the server has evicted {evicted} of its keys while it was read; to prevent that, raise its maxmemory"
            ));
        }
        Ok(notes)
    }

    /// The memory of each key, or that of a whole pipeline if it is unknown.
    async fn measure(&mut self, link: &mut Link, names: &[Bytes], samples: &'static str) -> Result<Vec<usize>, Exit> {
        if !self.knows_sizes {
            return Ok(vec![self.bytes_max; names.len()]);
        }

        let commands =
            names.iter().map(|name| vec!["MEMORY".into(), "USAGE".into(), name.clone(), "SAMPLES".into(), samples.into()]);
        let mut sizes = Vec::with_capacity(names.len());
        for reply in link.pipeline(commands).await? {
            sizes.push(match reply {
                Reply::Integer(bytes) => usize::try_from(bytes).unwrap_or(self.bytes_max),
                Reply::Null => 0,
                _ => {
                    self.knows_sizes = false;
                    self.bytes_max
                }
            });
        }
        Ok(sizes)
    }

    /// Runs of keys that each fit a pipeline, with their sizes.
    fn split<'a, 'b>(&self, names: &'a [Bytes], sizes: &'b [usize]) -> Vec<(&'a [Bytes], &'b [usize])> {
        let mut runs = Vec::new();
        let mut first = 0;
        let mut bytes: usize = 0;
        for (index, size) in sizes.iter().enumerate() {
            bytes += size + KEY_OVERHEAD_BYTES;
            let fits_next =
                sizes.get(index + 1).is_some_and(|next| bytes.saturating_add(next + KEY_OVERHEAD_BYTES) <= self.bytes_max);
            if !fits_next {
                runs.push((&names[first..=index], &sizes[first..=index]));
                first = index + 1;
                bytes = 0;
            }
        }
        runs
    }
}

fn free_bytes(memory: &Info) -> u64 {
    match number_in(memory, "maxmemory") {
        None | Some(0) => UNLIMITED,
        Some(limit) => limit.saturating_sub(number_in(memory, "used_memory").unwrap_or(limit)),
    }
}

async fn evicted_keys(link: &mut Link) -> Result<u64, Exit> {
    Ok(number_in(&link.info(&["stats"]).await?, "evicted_keys").unwrap_or(0))
}
