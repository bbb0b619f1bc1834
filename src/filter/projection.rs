//! Cuts a document down to some of its paths.

use crate::limits::FILTER_OPERANDS_MAX;
use crate::message::{Found, Value};
use crate::vclock::{Path, json_text};

/// The part of each value that a scan returns.
#[derive(Clone, PartialEq, Debug, Default)]
pub enum Projection {
    /// All of it.
    #[default]
    Whole,
    /// These paths of a document. An array is kept whole, and so is a value that is no object.
    Fields(Vec<Path>),
    /// None of it.
    Nothing,
}

impl Projection {
    /// The fields at these dotted paths. The error says what is wrong with them.
    pub(crate) fn of(paths: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Projection, String> {
        let parse = |text: &str| match Path::parse(text) {
            Ok(path) if path.is_root() => Err("a path is empty".to_string()),
            result => result.map_err(|error| format!("{text:?} is no path: {error}")),
        };
        let paths: Vec<Path> = paths.into_iter().map(|text| parse(text.as_ref())).collect::<Result<_, _>>()?;
        if paths.len() > FILTER_OPERANDS_MAX {
            return Err(format!("there are over {FILTER_OPERANDS_MAX} paths"));
        }
        Ok(Projection::Fields(paths))
    }

    pub(crate) fn apply(&self, found: Found) -> Option<Found> {
        match self {
            Projection::Whole => Some(found),
            Projection::Fields(paths) => Some(keep_fields(paths, found)),
            Projection::Nothing => None,
        }
    }
}

fn keep_fields(paths: &[Path], mut found: Found) -> Found {
    found.value.iter_mut().for_each(|value| cut(paths, &Path::ROOT, value));
    found.conflicts.retain_mut(|conflict| {
        let Ok(at) = Path::parse(&conflict.path) else { return true };
        conflict.values.iter_mut().for_each(|value| cut(paths, &at, value));
        paths.iter().any(|path| path.contains(&at) || at.contains(path))
    });
    found
}

fn cut(paths: &[Path], at: &Path, value: &mut Value) {
    if let Value::Json(json) = value
        && let Some(kept) = kept_part(paths, at, json)
    {
        *json = kept.into();
    }
}

/// The projection of the JSON text at a path. `None` for a scalar above the paths, and for anything beside them.
fn kept_part(paths: &[Path], at: &Path, json: &[u8]) -> Option<Vec<u8>> {
    let is_above = paths.iter().any(|path| at.contains(path));
    if paths.iter().any(|path| path.contains(at)) || (is_above && json.starts_with(b"[")) {
        return Some(json.to_vec());
    }
    if !is_above && !at.is_root() {
        return None;
    }

    let mut kept = Vec::new();
    for (name, text) in json_text::members(json)? {
        let part = at.push(&name).ok().and_then(|path| kept_part(paths, &path, text.as_bytes()));
        kept.extend(part.map(|part| (name, part)));
    }
    Some(json_text::object(kept))
}
