//! Parses the subcommands of FUNCTION, and runs a sequencer's part of them.

use super::LibraryError;
use super::catalog::Catalog;
use super::library::Function;
use crate::ops::redis::glob::Pattern;
use crate::ops::redis::response::{Response, wrong_arity};
use crate::ops::redis::script::Meter;
use crate::ops::unexpected_reply;
use crate::rdb::{Unsupported, payload};
use bytes::Bytes;

const ENGINE: &str = "LUA";

pub(in crate::ops::redis) enum Subcommand<'a> {
    Load { source: &'a Bytes, replace: bool },
    Restore { payload: &'a Bytes, policy: Policy },
    Delete(&'a Bytes),
    Flush,
    List { pattern: Option<Pattern>, with_code: bool },
    Dump,
    Stats,
    Kill,
    Help,
}

/// The option of FUNCTION RESTORE for the existing libraries.
#[derive(Clone, Copy, PartialEq)]
pub(in crate::ops::redis) enum Policy {
    Append,
    Replace,
    Flush,
}

/// Runs a subcommand that needs the functions of the libraries. For a change, the result has the encoded libraries before and after
/// it, and then its reply.
pub(super) fn answer(catalog: &Catalog, meter: &Meter, args: &[Bytes]) -> Result<Response, LibraryError> {
    let mut changed = catalog.clone();
    let reply = match parse(args) {
        Ok(Subcommand::List { pattern, with_code }) => return list(catalog, meter, pattern.as_ref(), with_code),
        Ok(Subcommand::Stats) => return stats(catalog, meter),
        Ok(Subcommand::Load { source, replace }) => Response::Bulk(changed.load(source, replace, meter)?.into()),
        Ok(Subcommand::Restore { payload, policy }) => restore(&mut changed, meter, payload, policy)?,
        _ => return Ok(unexpected_reply().into()),
    };

    let encode = |catalog: &Catalog| catalog.to_stored().encode().map_err(|refusal| LibraryError::Invalid(refusal.message));
    Ok(Response::Array(vec![Response::Bulk(encode(catalog)?), Response::Bulk(encode(&changed)?), reply]))
}

fn restore(catalog: &mut Catalog, meter: &Meter, payload: &[u8], policy: Policy) -> Result<Response, LibraryError> {
    let sources = payload::decode_libraries(payload).map_err(|reason| {
        LibraryError::invalid(match reason {
            Unsupported::Type(_) => "given type is not a function",
            Unsupported::TooLarge => "the libraries of the payload are too large",
            _ => "DUMP payload version or checksum are wrong",
        })
    })?;

    let mut restored = Catalog::default();
    for source in sources {
        restored.load(&source, false, meter)?;
    }
    if policy == Policy::Flush {
        catalog.0.clear();
    }
    catalog.join(restored, policy == Policy::Replace, meter)?;
    Ok(Response::OK)
}

fn list(catalog: &Catalog, meter: &Meter, pattern: Option<&Pattern>, with_code: bool) -> Result<Response, LibraryError> {
    let mut described = Vec::new();
    for (name, library) in &catalog.0 {
        meter.check()?;
        if pattern.is_some_and(|pattern| !pattern.matches(name.to_ascii_lowercase().as_bytes())) {
            continue;
        }

        let mut fields = vec![
            ("library_name", Response::Bulk(name.clone().into())),
            ("engine", Response::bulk(ENGINE)),
            ("functions", Response::Array(library.functions(Some(meter))?.iter().map(describe).collect())),
        ];
        if with_code {
            fields.push(("library_code", Response::Bulk(library.source.clone())));
        }
        described.push(map(fields));
    }
    Ok(Response::Array(described))
}

fn describe(function: &Function) -> Response {
    map(vec![
        ("name", Response::Bulk(function.name.clone().into())),
        ("description", function.description.clone().map_or(Response::Null, Response::Bulk)),
        ("flags", Response::Set(function.flags.iter().copied().map(Response::Simple).collect())),
    ])
}

/// No function is running, since all run on this thread.
fn stats(catalog: &Catalog, meter: &Meter) -> Result<Response, LibraryError> {
    let mut functions = 0;
    for library in catalog.0.values() {
        functions += library.functions(Some(meter))?.len();
    }

    let counts = map(vec![("libraries_count", Response::count(catalog.0.len())), ("functions_count", Response::count(functions))]);
    Ok(map(vec![("running_script", Response::Null), ("engines", map(vec![(ENGINE, counts)]))]))
}

fn map(fields: Vec<(&'static str, Response)>) -> Response {
    Response::Map(fields.into_iter().map(|(name, value)| (Response::bulk(name), value)).collect())
}

pub(in crate::ops::redis) fn parse(args: &[Bytes]) -> Result<Subcommand<'_>, Response> {
    let name = excerpt(&args[1]);
    Ok(match (name.to_ascii_lowercase().as_str(), &args[2..]) {
        ("load", [options @ .., source]) => {
            if let Some(unknown) = options.iter().find(|option| !option.eq_ignore_ascii_case(b"replace")) {
                return Err(Response::invalid(format!("Unknown option given: {}", excerpt(unknown))));
            }
            Subcommand::Load { source, replace: !options.is_empty() }
        }
        ("restore", [payload]) => Subcommand::Restore { payload, policy: Policy::Append },
        ("restore", [payload, policy]) => Subcommand::Restore { payload, policy: parse_policy(policy)? },
        ("delete", [library]) => Subcommand::Delete(library),
        ("flush", []) => Subcommand::Flush,
        ("flush", [mode]) if mode.eq_ignore_ascii_case(b"sync") || mode.eq_ignore_ascii_case(b"async") => Subcommand::Flush,
        ("flush", [_]) => return Err(Response::invalid("FUNCTION FLUSH only supports SYNC|ASYNC option")),
        ("list", options) => parse_list(options)?,
        ("dump", []) => Subcommand::Dump,
        ("stats", []) => Subcommand::Stats,
        ("kill", []) => Subcommand::Kill,
        ("help", []) => Subcommand::Help,
        ("flush" | "restore", [_, ..]) => {
            return Err(Response::invalid(format!(
                "unknown subcommand or wrong number of arguments for '{name}'. Try FUNCTION HELP."
            )));
        }
        (known @ ("load" | "restore" | "delete" | "dump" | "stats" | "kill" | "help"), _) => {
            return Err(wrong_arity(&format!("function|{known}")));
        }
        _ => return Err(Response::invalid(format!("unknown subcommand '{name}'. Try FUNCTION HELP."))),
    })
}

fn parse_policy(name: &[u8]) -> Result<Policy, Response> {
    match &name.to_ascii_lowercase()[..] {
        b"append" => Ok(Policy::Append),
        b"replace" => Ok(Policy::Replace),
        b"flush" => Ok(Policy::Flush),
        _ => Err(Response::invalid("Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.")),
    }
}

fn parse_list(options: &[Bytes]) -> Result<Subcommand<'_>, Response> {
    let mut pattern = None;
    let mut with_code = false;
    let mut options = options.iter();
    while let Some(option) = options.next() {
        if !with_code && option.eq_ignore_ascii_case(b"withcode") {
            with_code = true;
        } else if pattern.is_none() && option.eq_ignore_ascii_case(b"libraryname") {
            let text = options.next().ok_or_else(|| Response::invalid("library name argument was not given"))?;
            pattern = Some(Pattern::new(&text.to_ascii_lowercase())?);
        } else {
            return Err(Response::invalid(format!("Unknown argument {}", excerpt(option))));
        }
    }
    Ok(Subcommand::List { pattern, with_code })
}

fn excerpt(arg: &[u8]) -> String {
    arg[..arg.len().min(64)].escape_ascii().to_string()
}
