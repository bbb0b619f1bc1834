//! Selects the first rows of rankings.

use std::cmp::Ordering;

/// The largest of the items offered so far, in bounded space.
#[derive(Clone, Debug)]
pub(crate) struct Largest<T> {
    /// Largest first.
    rows: Vec<(T, u64)>,
    limit: usize,
}

impl<T: PartialEq> Largest<T> {
    pub fn new(limit: usize) -> Largest<T> {
        Largest { rows: Vec::new(), limit }
    }

    /// False if an item of this size would be dropped at once.
    #[inline]
    pub fn admits(&self, size: u64) -> bool {
        self.rows.len() < self.limit || self.rows.last().is_some_and(|(_, smallest)| size > *smallest)
    }

    /// An item that is offered again keeps the larger of its sizes.
    pub fn offer(&mut self, item: T, size: u64) {
        self.rows.retain(|(known, known_size)| *known != item || *known_size >= size);
        if self.rows.iter().all(|(known, _)| *known != item) {
            self.rows.insert(self.rows.partition_point(|(_, other)| *other >= size), (item, size));
            self.rows.truncate(self.limit);
        }
    }

    pub fn rows(&self) -> &[(T, u64)] {
        &self.rows
    }

    pub fn into_rows(self) -> Vec<(T, u64)> {
        self.rows
    }
}

/// The `limit` rows with the most requests together with the `limit` rows with the most bytes, in the order of their requests.
/// `figures` returns those two.
pub(super) fn busiest<T>(mut rows: Vec<T>, limit: usize, figures: impl Fn(&T) -> (f64, f64)) -> Vec<T> {
    let by_requests = |a: &T, b: &T| figures(b).partial_cmp(&figures(a)).unwrap_or(Ordering::Equal);
    let by_bytes = |a: &T, b: &T| figures(b).1.total_cmp(&figures(a).1);

    rows.sort_by(by_requests);
    let mut indexes = Vec::from_iter(0..rows.len());
    indexes.sort_by(|a, b| by_bytes(&rows[*a], &rows[*b]));
    indexes.truncate(limit);

    let kept = rows.into_iter().enumerate().filter(|(index, _)| *index < limit || indexes.contains(index));
    kept.map(|(_, row)| row).collect()
}
