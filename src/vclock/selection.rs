//! The part of a document that a request needs.

use super::{EXPIRY_PATH, Path, PathError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Starts the path of a sample. It is not a valid path, so no path can be taken for a sample.
const SAMPLE_PREFIX: &str = r"\*";

/// Selects versions by path. The result may include more versions, up to the whole entry.
///
/// The *covered* versions depend on their paths alone, so those of different replicas can be merged. A *witness* is the first other
/// value below a path, and proves that the path is not empty.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Selection {
    /// Covers the versions at, below and above these paths.
    pub(super) subtrees: BTreeSet<Path>,
    /// Covers the versions at and above these paths, and adds a witness for each.
    pub(super) objects: BTreeSet<Path>,
    /// Selects everything if a set has members at one of these paths.
    pub(super) sets: BTreeSet<Path>,
    /// Selects everything unless the root's witness has the type and expiry of the whole value.
    pub(super) is_sample: bool,
}

impl Selection {
    /// Selects what a read of `path` needs.
    pub fn of(path: &Path) -> Selection {
        Selection { subtrees: BTreeSet::from([path.clone()]), ..Selection::default() }
    }

    /// A sample that shows only the key's type and expiry.
    pub(crate) fn summary() -> Selection {
        let mut selection = Selection::default();
        selection.add_sample();
        selection
    }

    /// The `path` of a [`Get`](crate::message::Get) that returns a *sample*: the whole value, except that it may omit what is
    /// not at or below these paths. It has the key's type, and the key's expiry: the time when all of it is gone. It has no
    /// context.
    pub fn sample_path<'a>(paths: impl IntoIterator<Item = &'a Path>) -> String {
        format!("{SAMPLE_PREFIX}{}", serde_json::Value::from_iter(paths.into_iter().map(Path::to_text)))
    }

    /// Parses a [`Selection::sample_path`]. `None` for any other text.
    pub fn parse_sample(text: &str) -> Option<Result<Selection, PathError>> {
        let paths: Vec<String> = serde_json::from_str(text.strip_prefix(SAMPLE_PREFIX)?).ok()?;
        let subtrees: Result<BTreeSet<Path>, PathError> = paths.iter().map(|path| Path::parse(path)).collect();
        Some(subtrees.map(Selection::sample))
    }

    /// The sample with these subtrees.
    pub(crate) fn sample(subtrees: BTreeSet<Path>) -> Selection {
        let mut selection = Selection { subtrees, ..Selection::default() };
        selection.add_sample();
        selection
    }

    /// The paths that were added with their subtrees.
    pub(crate) fn subtrees(&self) -> impl Iterator<Item = &Path> {
        self.subtrees.iter()
    }

    /// Adds the versions at, below and above a path.
    pub fn add_subtree(&mut self, path: &Path) {
        self.subtrees.insert(path.clone());
    }

    /// Adds the versions that show whether there is an object at a path.
    pub fn add_object(&mut self, path: &Path) {
        self.objects.insert(path.clone());
    }

    /// Adds the versions that show whether a path leads into a set.
    pub fn add_sets_above(&mut self, path: &Path) {
        self.sets.extend(path.ancestors());
    }

    /// Adds the versions that show the type and expiry of the whole value.
    pub fn add_sample(&mut self) {
        self.add_object(&Path::ROOT);
        self.is_sample = true;
    }

    /// True after [`Selection::add_sample`].
    pub fn is_sample(&self) -> bool {
        self.is_sample
    }

    /// True if every version is covered.
    pub fn is_whole(&self) -> bool {
        self.subtrees.contains(&Path::ROOT)
    }

    /// True if the versions at this path are covered. The key's deadlines always are.
    pub fn covers(&self, path: &Path) -> bool {
        let leads_to_one_of = |paths: &BTreeSet<Path>| paths.range(path..).next().is_some_and(|other| path.contains(other));
        *path == EXPIRY_PATH
            || leads_to_one_of(&self.subtrees)
            || leads_to_one_of(&self.objects)
            || path.ancestors().any(|ancestor| self.subtrees.contains(&ancestor))
    }
}
