//! Live bytes per segment.

use crate::storage::log::location::Location;

/// Bytes of referenced records, by segment. Sizes come from the locations' size classes, so they are up to an eighth too large but
/// constant for a given record. Segments without live records are omitted.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(in crate::storage) struct Usage {
    /// Sorted by segment ID. A vector, since every write adds to one of the last segments and subtracts from another.
    segments: Vec<(u32, u64)>,
    bytes: u64,
}

impl Usage {
    /// The segment's index, or its insertion point.
    #[inline]
    fn search(&self, segment: u32) -> Result<usize, usize> {
        match self.segments.last() {
            // New writes go to the newest segment.
            Some((newest, _)) if *newest == segment => Ok(self.segments.len() - 1),
            _ => self.segments.binary_search_by_key(&segment, |(segment, _)| *segment),
        }
    }

    /// Counts a record as live.
    #[inline]
    pub fn add(&mut self, location: Location) {
        self.add_bytes(location.segment, location.bytes_max() as u64);
    }

    /// Adds to a segment's live bytes.
    #[inline(always)]
    pub fn add_bytes(&mut self, segment: u32, bytes: u64) {
        if bytes == 0 {
            return;
        }

        self.bytes += bytes;
        match self.search(segment) {
            Ok(at) => self.segments[at].1 += bytes,
            Err(at) => self.segments.insert(at, (segment, bytes)),
        }
    }

    /// Stops counting a record as live.
    #[inline(always)]
    pub fn remove(&mut self, location: Location) {
        self.remove_bytes(location.segment, location.bytes_max() as u64);
    }

    /// Subtracts all counts of `part`, which must be included in these.
    pub fn subtract(&mut self, part: &Usage) {
        for (segment, bytes) in &part.segments {
            self.remove_bytes(*segment, *bytes);
        }
    }

    #[inline(always)]
    fn remove_bytes(&mut self, segment: u32, bytes: u64) {
        let at = self.search(segment).expect("released usage was added earlier");
        let used = &mut self.segments[at].1;
        *used -= bytes;
        self.bytes -= bytes;
        if *used == 0 {
            self.segments.remove(at);
        }
    }

    /// Adds all counts from `other`.
    pub fn absorb(&mut self, other: Usage) {
        for (segment, bytes) in other.segments {
            self.add_bytes(segment, bytes);
        }
    }

    /// Live bytes in a segment.
    pub fn segment_bytes(&self, segment: u32) -> u64 {
        self.search(segment).map_or(0, |at| self.segments[at].1)
    }

    /// Total live bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The segments that contain live records, in order.
    pub fn segments(&self) -> impl Iterator<Item = u32> {
        self.segments.iter().map(|(segment, _)| *segment)
    }
}
