//! Refuses a path that begins with `~`, which would otherwise create or read a directory of that name.
//!
//! A shell expands it only at the start of an unquoted word: not in `--dir=~/data`, a configuration file or a unit's environment.

use super::Exit;
use clap::ArgMatches;
use clap::parser::ValueSource;
use std::path::{Path, PathBuf};

/// Checks every path among the flags, arguments and environment variables of a command and its subcommands.
pub(super) fn check_arguments(matches: &ArgMatches) -> Result<(), Exit> {
    for id in matches.ids().map(clap::Id::as_str) {
        let Ok(Some(paths)) = matches.try_get_many::<PathBuf>(id) else { continue };
        let source = if matches.value_source(id) == Some(ValueSource::EnvVariable) { "environment" } else { "command line" };
        for path in paths {
            check(path).map_err(|reason| Exit::new(Exit::USAGE, format!("in the {source}, {reason}")))?;
        }
    }
    matches.subcommand().map_or(Ok(()), |(_, matches)| check_arguments(matches))
}

pub(super) fn check(path: &Path) -> Result<(), String> {
    if !path.as_os_str().as_encoded_bytes().starts_with(b"~") {
        return Ok(());
    }
    let path = path.display();
    Err(format!("{path} begins with ~, which no shell has expanded; write the full path, or ./{path} if that is really its name"))
}
