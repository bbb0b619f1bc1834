//! The command table. Each of its `rows` is a `command`, with a handler and the columns of `property`.

pub(super) mod command;
#[cfg(test)]
mod manual;
pub(super) mod property;
mod rows;
pub(super) mod select;
