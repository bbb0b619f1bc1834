//! The subcommands of `cargo sim`.

pub mod chaos;
pub mod fuzz;
mod mutants;
mod replay;
pub mod seeds;
mod stages;
pub mod suites;
