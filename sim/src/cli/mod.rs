//! The subcommands of `cargo sim`.

pub mod chaos;
pub mod fuzz;
pub mod model;
pub mod mutants;
mod replay;
pub mod seeds;
mod stages;
pub mod suites;
