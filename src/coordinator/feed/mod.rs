//! The rules of the change feed: what a cursor says, and how deliveries and comparisons advance it. README.md has the reasons.

mod comparison;
mod cursor;
mod position;
mod sealing;
#[cfg(test)]
mod tests;

pub use comparison::{Comparison, Finding, Replicas};
pub use cursor::Cursor;
pub use sealing::{CursorKey, InvalidCursor};
