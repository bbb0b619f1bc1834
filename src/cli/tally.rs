//! Findings of a bulk command: all are counted, and the first few are listed.

use super::layout::plural;
use super::output;

const LISTED: usize = 20;

#[derive(Clone, Debug)]
pub(super) struct Tally<T> {
    pub(super) count: u64,
    pub(super) first: Vec<T>,
}

impl<T> Default for Tally<T> {
    fn default() -> Tally<T> {
        Tally { count: 0, first: Vec::new() }
    }
}

impl<T> Tally<T> {
    pub(super) fn add(&mut self, finding: impl FnOnce() -> T) {
        self.count += 1;
        if self.first.len() < LISTED {
            self.first.push(finding());
        }
    }

    /// Prints the listed findings and the number of others on standard error.
    pub(super) fn print(&self, noun: &str, describe: impl Fn(&T) -> String) {
        for finding in &self.first {
            output::eprint_line(describe(finding));
        }
        if let others @ 1.. = self.count - self.first.len() as u64 {
            output::eprint_line(format!("and {}", plural(others, &format!("more {noun}"))));
        }
    }
}
