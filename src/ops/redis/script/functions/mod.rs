//! Function libraries: FUNCTION and FCALL, at the serial port.
//!
//! The cluster stores only the sources of its libraries; see [`crate::ops::libraries`]. Before a batch with a call, its sequencer
//! checks their version, and keeps them in a `catalog`. A call then runs as a script does, in a new instance of its library.
//!
//! Only the top level of a library tells which functions it has, and Lua must not run on a connection's thread. So a connection asks
//! a sequencer for everything that depends on the functions.

mod catalog;
mod library;
mod manage;

pub(in crate::ops::redis) use catalog::{Catalogs, refresh};
pub use library::library_name;
pub(in crate::ops::redis) use manage::{Subcommand, parse};

use super::vm::Entry;
use super::{Abort, Detached, Meter};
use crate::ops::libraries::Libraries;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::Response;
use crate::ops::redis::script::Engine;
use crate::ops::redis::table::command::{Command, declared_keys};
use crate::ops::redis::table::property::Flag;
use bytes::Bytes;
use catalog::Catalog;
use std::rc::Rc;

/// Why a command on libraries has no result.
#[derive(Debug, thiserror::Error)]
enum LibraryError {
    /// The command or its library is invalid, at every peer. The text is that of an `ERR`.
    #[error("{0}")]
    Invalid(String),
    /// The request has reached one of its limits.
    #[error(transparent)]
    Aborted(#[from] Abort),
}

impl LibraryError {
    fn invalid(text: impl Into<String>) -> LibraryError {
        LibraryError::Invalid(text.into())
    }
}

/// Adds or replaces libraries with the checks of FUNCTION LOAD, and returns the text of each one's error. This runs the top level
/// of all libraries.
pub(crate) fn install(libraries: &mut Libraries, sources: &[Bytes]) -> Vec<Result<(), String>> {
    let mut catalog = Catalog::new(libraries, &Catalog::default());
    let results = catalog.merge(sources);
    *libraries = catalog.to_stored();
    results.into_iter().map(|result| result.map_err(|failure| failure.to_string())).collect()
}

/// Runs a call, or the sequencer's part of FUNCTION, in a batch.
pub(super) fn run_staged(
    engine: &Engine,
    db: &Rc<Database<Detached>>,
    meter: &Meter,
    command: &Command<Detached>,
    args: &[Bytes],
) -> Result<Response, Abort> {
    let catalog = engine.catalogs.current(db.selected)?;
    let outcome = if command.runs_script() {
        call(engine, db, meter, &catalog, command.has(Flag::ReadOnlyScript), args)
    } else {
        manage::answer(&catalog, meter, args)
    };

    match outcome {
        Ok(reply) => Ok(reply),
        Err(LibraryError::Invalid(text)) => Ok(Response::invalid(text)),
        Err(LibraryError::Aborted(abort)) => Err(abort),
    }
}

/// `FCALL function numkeys key … arg …`.
fn call(
    engine: &Engine,
    db: &Rc<Database<Detached>>,
    meter: &Meter,
    catalog: &Catalog,
    is_read_only: bool,
    args: &[Bytes],
) -> Result<Response, LibraryError> {
    let (library, function) = catalog.find(&args[1], meter)?.ok_or_else(|| LibraryError::invalid("Function not found"))?;
    if parse_integer(&args[2]).is_err() {
        return Err(LibraryError::invalid("Bad number of keys provided"));
    }
    if let Err(error) = declared_keys(args) {
        return Ok(error);
    }
    if is_read_only && function.may_write() {
        return Err(LibraryError::invalid("Can not execute a script with write flag using *_ro command."));
    }

    let entry = Entry { script: &library.script, name: &function.name, function: Some(function.position) };
    super::call(engine, db, meter, &entry, !function.may_write(), args)?.map_err(LibraryError::Invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(library: &str, function: &str) -> Bytes {
        format!("#!lua name={library}\nredis.register_function('{function}', function() end)").into()
    }

    #[test]
    fn a_library_may_be_longer_than_a_script() {
        let install_padded = |length| {
            let mut padded = Vec::from(source("a", "f"));
            padded.resize(length, b' ');
            install(&mut Libraries::default(), &[padded.into()]).remove(0)
        };
        assert_eq!(install_padded((128 << 10) + 1), Ok(()));
        assert_eq!(install_padded((1 << 20) + 1), Err("a library must be at most 1048576 bytes".into()));
    }

    #[test]
    fn libraries_may_exchange_functions_and_a_rejected_one_keeps_its_old_version() {
        let mut libraries = Libraries::default();
        install(&mut libraries, &[source("a", "f"), source("b", "g"), source("c", "h")]);
        assert_eq!(install(&mut libraries, &[source("a", "g"), source("b", "f")]), [Ok(()), Ok(())]);

        // The new a is rejected because of c, and then the new b because of the old a.
        let before = libraries.clone();
        assert!(install(&mut libraries, &[source("a", "h"), source("b", "g")]).iter().all(Result::is_err));
        assert_eq!(libraries, before);
    }
}
