//! `cargo sim model`: exhaustive checking of ring changes, transactions and large objects at small sizes.

use clap::Args;
use clap::builder::PossibleValuesParser;
use sim::model::{Case, Counts, cases};
use std::process::ExitCode;
use std::time::Instant;

/// Arguments of `model`.
#[derive(Args)]
pub struct ModelArguments {
    /// Runs only these cases.
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(cases().into_iter().map(|case| case.name)))]
    only: Vec<String>,
    /// Runs only the cases that `cargo test` includes.
    #[arg(long, conflicts_with = "only")]
    quick: bool,
    /// Enables a mutant, to print its counterexample.
    #[arg(long)]
    pub mutant: Option<String>,
}

/// Runs the selected cases.
pub fn execute(arguments: &ModelArguments) -> ExitCode {
    let is_selected = |case: &Case| match &arguments.only[..] {
        [] => case.is_quick || !arguments.quick,
        only => only.iter().any(|name| name == case.name),
    };
    let mut code = ExitCode::SUCCESS;
    for case in cases().into_iter().filter(is_selected) {
        let started = Instant::now();
        match case.run() {
            Ok(Counts { states, transitions }) => {
                let seconds = started.elapsed().as_secs_f64();
                println!("{:<24} {states:>9} states {transitions:>9} transitions {seconds:>6.1} s", case.name);
            }
            Err(failure) => {
                println!("FAILED: {}: {failure}", case.name);
                code = ExitCode::FAILURE;
            }
        }
    }
    code
}
