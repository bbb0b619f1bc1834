//! One library: its first line, and the functions that its top level registers.

use super::LibraryError;
use crate::limits::RESP_SCRIPT_BYTES_MAX;
use crate::ops::libraries::LIBRARIES_BYTES_MAX;
use crate::ops::redis::allowance::Allowance;
use crate::ops::redis::script::{Abort, Clock, CountingClock, Lane, Meter, Script, Vm};
use bytes::Bytes;
use mlua::{LuaString, Table};
use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The limits of a library's top level. Its time is counted in steps, so that all peers agree: this is a million instructions.
const TOP_LEVEL: Allowance = Allowance { time: Duration::from_millis(10), memory_bytes: 8 << 20, free_bytes: usize::MAX };
/// The compiled code counts towards that memory, so a large library gets more. Every peer must apply the same limits.
const LARGE_TOP_LEVEL: Allowance = Allowance { memory_bytes: 16 << 20, ..TOP_LEVEL };
/// The words that can add a jump to one of the compiler's lists, which it walks from the start each time.
const JUMP_WORDS: [&[u8]; 4] = [b"or", b"and", b"elseif", b"break"];
/// The compiler cannot be interrupted, so a library may have only about as many of those as fit into a script.
const JUMP_WORDS_MAX: usize = 45_000;
/// The memory for the names and descriptions of one library's functions, which stay in memory.
const FUNCTIONS_BYTES_MAX: usize = 256 << 10;
/// In the order of FUNCTION LIST. All but the first concern states that a peer is never in.
const FLAGS: [&str; 5] = [NO_WRITES, "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];
const NO_WRITES: &str = "no-writes";
const NAME_RULE: &str = "names can only contain letters, numbers, or underscores(_) and must be at least one character long";

pub(super) struct Library {
    pub source: Bytes,
    pub script: Arc<Script>,
    functions: OnceCell<Vec<Function>>,
}

pub(super) struct Function {
    pub name: String,
    pub description: Option<Bytes>,
    pub flags: Vec<&'static str>,
    /// Among the library's calls of `register_function`, from 1.
    pub position: usize,
}

impl Function {
    pub fn may_write(&self) -> bool {
        !self.flags.contains(&NO_WRITES)
    }
}

/// Counts the steps of a top level. It also ends with the time of the request, since one instruction can be slow.
struct TopLevelClock {
    steps: CountingClock,
    request: Option<Meter>,
}

impl Clock for TopLevelClock {
    fn now(&self) -> Option<Duration> {
        if self.request.as_ref().is_some_and(|meter| meter.check().is_err()) { None } else { self.steps.now() }
    }
}

impl Library {
    /// A stored library, whose top level runs when its functions are first needed.
    pub fn new(source: &[u8]) -> Library {
        // A slice would keep all other sources alive.
        Library { source: Bytes::copy_from_slice(source), script: Arc::new(Script::of_library(source)), functions: OnceCell::new() }
    }

    /// A new library, which is checked at once.
    pub fn checked(source: &[u8], request: Option<&Meter>) -> Result<Library, LibraryError> {
        let library = Library::new(source);
        Ok(Library { functions: library.inspect(request)?.into(), ..library })
    }

    /// A stored library that is invalid has no functions, so that it does not fail the calls of others.
    pub fn functions(&self, request: Option<&Meter>) -> Result<&[Function], Abort> {
        if let Some(functions) = self.functions.get() {
            return Ok(functions);
        }

        let functions = match self.inspect(request) {
            Ok(functions) => functions,
            Err(LibraryError::Invalid(_)) => Vec::new(),
            Err(LibraryError::Aborted(abort)) => return Err(abort),
        };
        Ok(self.functions.get_or_init(|| functions))
    }

    fn inspect(&self, request: Option<&Meter>) -> Result<Vec<Function>, LibraryError> {
        check_size(&self.source)?;
        request.map_or(Ok(()), Meter::check)?;

        let clock = TopLevelClock { steps: CountingClock::default(), request: request.cloned() };
        let allowance = if self.source.len() > RESP_SCRIPT_BYTES_MAX { LARGE_TOP_LEVEL } else { TOP_LEVEL };
        let outcome = self.run_top_level(&Meter::start(Lane::Heavy, allowance, Rc::new(clock)));
        let Err(LibraryError::Aborted(abort)) = outcome else { return outcome };

        // Only the limits of the top level itself say something about the library.
        request.map_or(Ok(()), Meter::check)?;
        Err(registration_error(&match abort {
            Abort::TooSlow(_) | Abort::SlowPattern => "ERR FUNCTION LOAD timeout".into(),
            Abort::OutOfMemory | Abort::LargeValue => "ERR the top level of the library needs too much memory".into(),
            other => format!("ERR {other}"),
        }))
    }

    fn run_top_level(&self, meter: &Meter) -> Result<Vec<Function>, LibraryError> {
        // The garbage in a used interpreter would count towards the limit.
        let vm = Vm::new()?;
        let chunk = vm
            .compile(&self.script, meter)?
            .map_err(|reason| LibraryError::Invalid(format!("Error compiling function: {reason}")))?;
        let registered = vm.inspect(chunk, &self.script, meter)?.map_err(|message| registration_error(&message))?;

        let mut functions = Vec::new();
        let mut names = BTreeSet::new();
        let mut bytes = 0;
        for (position, registration) in (1..).zip(registered.sequence_values::<Table>()) {
            let function = parse_function(&registration?, position)?;
            if !names.insert(function.name.clone()) {
                return Err(LibraryError::invalid("Function already exists in the library"));
            }

            bytes += size_of::<Function>() + function.name.len() + function.description.as_ref().map_or(0, Bytes::len);
            if bytes > FUNCTIONS_BYTES_MAX {
                return Err(LibraryError::Invalid(format!(
                    "the names and descriptions of a library's functions must be at most {FUNCTIONS_BYTES_MAX} bytes"
                )));
            }
            functions.push(function);
        }

        if functions.is_empty() { Err(LibraryError::invalid("No functions registered")) } else { Ok(functions) }
    }
}

impl From<mlua::Error> for LibraryError {
    fn from(error: mlua::Error) -> LibraryError {
        LibraryError::Aborted(error.into())
    }
}

/// Refuses a source that cannot be stored, or that could occupy the compiler for minutes.
fn check_size(source: &[u8]) -> Result<(), LibraryError> {
    if source.len() > LIBRARIES_BYTES_MAX {
        return Err(LibraryError::Invalid(format!("a library must be at most {LIBRARIES_BYTES_MAX} bytes")));
    }

    let words = source.split(|byte| !byte.is_ascii_alphabetic());
    if words.filter(|word| JUMP_WORDS.contains(word)).count() > JUMP_WORDS_MAX {
        return Err(LibraryError::Invalid(format!(
            "a library must have at most {JUMP_WORDS_MAX} of the words `or`, `and`, `elseif` and `break`; split it into several"
        )));
    }
    Ok(())
}

fn registration_error(message: &str) -> LibraryError {
    LibraryError::Invalid(format!("Error registering functions: {message}"))
}

/// Reads a result of the prelude's `parse_registration`.
fn parse_function(registration: &Table, position: usize) -> Result<Function, LibraryError> {
    let name = registration.raw_get::<LuaString>("name")?.to_string_lossy();
    if !is_name(&name) {
        return Err(LibraryError::Invalid(format!("Function {NAME_RULE}")));
    }

    let description = registration.raw_get::<Option<LuaString>>("description")?;
    let flags: Table = registration.raw_get("flags")?;
    Ok(Function {
        name,
        description: description.map(|text| Bytes::copy_from_slice(&text.as_bytes())),
        flags: FLAGS.into_iter().filter(|flag| flags.raw_get(*flag).unwrap_or(false)).collect(),
        position,
    })
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// The name in a library's first line. `None` if that line is invalid.
pub fn library_name(source: &[u8]) -> Option<String> {
    parse_header(source).ok()
}

/// Returns the name in `#!lua name=NAME`.
pub(super) fn parse_header(source: &[u8]) -> Result<String, LibraryError> {
    let rest = source.strip_prefix(b"#!").ok_or_else(|| LibraryError::invalid("Missing library metadata"))?;
    let end = memchr::memchr(b'\n', rest).ok_or_else(|| LibraryError::invalid("Invalid library metadata"))?;
    let line = String::from_utf8_lossy(&rest[..end]);
    let (engine, options) = line.split_once(|letter: char| letter.is_ascii_whitespace()).unwrap_or((&line, ""));

    let mut name = None;
    for option in options.split_ascii_whitespace() {
        let Some((_, value)) = option.split_once('=').filter(|(key, _)| key.eq_ignore_ascii_case("name")) else {
            return Err(LibraryError::Invalid(format!("Invalid metadata value given: {option:.64}")));
        };
        if name.replace(unquote(value)).is_some() {
            return Err(LibraryError::invalid("Invalid metadata value, name argument was given multiple times"));
        }
    }

    let name = name.ok_or_else(|| LibraryError::invalid("Library name was not given"))?;
    if !is_name(name) {
        return Err(LibraryError::Invalid(format!("Library {NAME_RULE}")));
    }
    if !engine.eq_ignore_ascii_case("lua") {
        return Err(LibraryError::Invalid(format!("Engine '{engine:.64}' not found")));
    }
    Ok(name.to_string())
}

fn unquote(value: &str) -> &str {
    ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote)).unwrap_or(value)
}
