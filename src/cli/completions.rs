//! `henge completions`: generates shell completion scripts.

use super::{Cli, Exit, output};
use clap::CommandFactory;

/// The flags of `henge completions`.
#[derive(clap::Args, Debug)]
pub struct Args {
    /// Target shell
    shell: clap_complete::Shell,
}

/// Prints the script, which can be sourced or installed in the shell's completion directory.
pub fn run(args: &Args) -> Result<(), Exit> {
    // The generator panics if its writer fails.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "henge", &mut script);
    output::print(&script)
}
