//! Partial document updates (set a path, delete a path, RFC 7396 merge patch), and the leaves that each writes and supersedes.

use super::json::{self, Json};
use super::{DocumentError, Leaf, LeafBuilder, leaves_from_json};
use crate::broken::mutant;
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_LEAVES_MAX};
use crate::vclock::version::Version;
use crate::vclock::{Dot, Entry, Kind, Path, PathError, element_name};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// One step of an update. Steps apply in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DocumentEdit {
    /// Replaces the subtree at `path`, and any leaves at its ancestors.
    Set {
        /// The root of the subtree.
        path: Path,
        /// The new leaves at or below `path`: non-empty, sorted by path, without duplicates.
        leaves: Vec<Leaf>,
    },
    /// Deletes the subtree at `path`.
    Remove {
        /// The root of the subtree.
        path: Path,
    },
    /// Adds a set element, replacing anything at `path`.
    Add {
        /// The set's path followed by the element's name.
        path: Path,
    },
    /// Deletes a set element, or anything else at `path`. Unlike `Remove`, it never leaves an empty object as the parent.
    Discard {
        /// The element's path.
        path: Path,
    },
    /// Ensures that `path` is an object. An existing object is kept; anything else is replaced by an empty one.
    Object {
        /// The object's path.
        path: Path,
    },
}

/// An update prepared against a view of the document.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct PreparedEdit {
    /// The leaves to write, sorted by path, without duplicates. Each needs a dot.
    pub leaves: Vec<Leaf>,
    /// The dots of the superseded versions in the view, in (path, dot) order.
    pub covers: Vec<Dot>,
    /// Sorted paths that are set. The update supersedes their subtrees and leaves at their ancestors.
    pub paths: Vec<Path>,
    /// Sorted paths of deletes and set elements. The update supersedes their subtrees only.
    pub removed: Vec<Path>,
    /// Sorted paths that must be objects. The update supersedes leaves other than empty maps at them and their ancestors only.
    pub objects: Vec<Path>,
}

/// Replaces the subtree at `path` with a JSON value.
pub fn set(path: Path, json: &[u8]) -> Result<Vec<DocumentEdit>, DocumentError> {
    let leaves = leaves_from_json(json, &path)?;
    Ok(vec![DocumentEdit::Set { path, leaves }])
}

/// Deletes the subtree at `path`. The root path deletes the whole value.
pub fn remove(path: Path) -> Vec<DocumentEdit> {
    vec![DocumentEdit::Remove { path }]
}

/// Removes members from the set at `set`, then adds others.
pub fn elements(set: &Path, add: &[Bytes], remove: &[Bytes]) -> Result<Vec<DocumentEdit>, PathError> {
    // Each edit walks the subtree of its member, so repeats are dropped.
    let mut removed = BTreeSet::new();
    let mut added = BTreeSet::new();
    let discards = remove
        .iter()
        .filter(|member| removed.insert(*member))
        .map(|member| Ok(DocumentEdit::Discard { path: set.push(&element_name(member))? }));
    let new = add
        .iter()
        .filter(|member| added.insert(*member))
        .map(|member| Ok(DocumentEdit::Add { path: set.push(&element_name(member))? }));
    discards.chain(new).collect()
}

/// Translates an RFC 7396 merge patch for a whole document into steps: `null` deletes, an object merges recursively (replacing a
/// non-object), and anything else is set. A patch that is not an object replaces the document.
pub fn merge_patch(text: &[u8]) -> Result<Vec<DocumentEdit>, DocumentError> {
    let parsed = json::parse(text, 0)?;
    let Json::Object(_) = &parsed.root else {
        return set(Path::ROOT, text);
    };

    let mut steps = Steps { builder: LeafBuilder::new(&Path::ROOT), items: Vec::new() };
    steps.add(&parsed.root, &parsed.texts)?;

    let paths = Bytes::from(steps.builder.paths);
    let change = |(path_range, step)| {
        let path = Path::from_checked(paths.slice(path_range));
        match step {
            Step::Object => DocumentEdit::Object { path },
            Step::Remove => DocumentEdit::Remove { path },
            Step::Set(kind, value) => {
                let leaves = vec![Leaf { path: path.clone(), kind, value: parsed.texts.slice(value) }];
                DocumentEdit::Set { path, leaves }
            }
        }
    };
    Ok(steps.items.into_iter().map(change).collect())
}

/// The steps of the merge patch that gives these members of the root a string or number each, within the limits of such a patch.
pub(crate) fn set_members(members: Vec<(Path, Bytes)>) -> Result<Vec<DocumentEdit>, DocumentError> {
    // A path is one byte longer than its name.
    let bytes = 1 + members.iter().map(|(path, json)| path.as_bytes().len() - 1 + json.len() + r#""":,"#.len()).sum::<usize>();
    if bytes > DOCUMENT_BYTES_MAX {
        return Err(DocumentError::TooLarge { bytes });
    }
    if members.len() >= DOCUMENT_LEAVES_MAX {
        return Err(DocumentError::TooManyLeaves);
    }

    let mut steps = Vec::with_capacity(1 + members.len());
    steps.push(DocumentEdit::Object { path: Path::ROOT });
    for (path, value) in members {
        let leaves = vec![Leaf { path: path.clone(), kind: Kind::Scalar, value }];
        steps.push(DocumentEdit::Set { path, leaves });
    }
    Ok(steps)
}

enum Step {
    Object,
    Remove,
    Set(Kind, std::ops::Range<usize>),
}

struct Steps {
    builder: LeafBuilder,
    items: Vec<(std::ops::Range<usize>, Step)>,
}

impl Steps {
    fn add(&mut self, json: &Json<'_>, texts: &[u8]) -> Result<(), DocumentError> {
        let step = match json {
            Json::Object(_) => Step::Object,
            Json::Scalar(value) if &texts[value.clone()] == b"null" => Step::Remove,
            Json::Scalar(value) => Step::Set(Kind::Scalar, value.clone()),
            Json::Array(value) => Step::Set(Kind::Array, value.clone()),
        };

        if self.items.len() == DOCUMENT_LEAVES_MAX {
            return Err(DocumentError::TooManyLeaves);
        }
        self.items.push((self.builder.store_path()?, step));

        let Json::Object(members) = json else { return Ok(()) };
        for (name, member) in members {
            let parent_len = self.builder.enter(name)?;
            self.add(member, texts)?;
            self.builder.leave(parent_len);
        }
        Ok(())
    }
}

/// Prepares `changes` against `view`, the key's live versions as known to the coordinator.
///
/// * Setting a path supersedes all versions in its subtree and at its proper ancestors, where a scalar, array or empty map would
///   otherwise remain as a sibling of the new object.
/// * Deleting a path supersedes its subtree but no ancestor's value. If that leaves the parent object empty at the end of the
///   update, an empty map is written: deleting `a.x` from `{"a":{"x":1}}` gives `{"a":{}}`.
/// * Expired versions still in the view get no special treatment.
pub fn prepare_edit(view: &Entry, changes: &[DocumentEdit]) -> PreparedEdit {
    let mut editor = Editor::new(view);
    for change in changes {
        match change {
            DocumentEdit::Set { path, leaves } => editor.set(path, leaves),
            DocumentEdit::Remove { path } => editor.remove(path),
            DocumentEdit::Add { path } => editor.add(path),
            DocumentEdit::Discard { path } => {
                editor.clear(path);
            }
            DocumentEdit::Object { path } => editor.object(path),
        }
    }
    editor.write_empty_maps();

    let paths_of = |select: fn(&DocumentEdit) -> Option<&Path>| {
        let mut paths: Vec<Path> = changes.iter().filter_map(select).cloned().collect();
        paths.sort();
        paths.dedup();
        paths
    };
    let superseded = editor.versions.iter().zip(&editor.superseded).filter(|(_, superseded)| **superseded);
    PreparedEdit {
        covers: superseded.map(|(version, _)| version.dot).collect(),
        leaves: editor.writes.into_iter().map(|(path, (kind, value))| Leaf { path, kind, value }).collect(),
        paths: paths_of(|change| if let DocumentEdit::Set { path, .. } = change { Some(path) } else { None }),
        removed: paths_of(|change| match change {
            DocumentEdit::Remove { path } | DocumentEdit::Add { path } | DocumentEdit::Discard { path } => Some(path),
            _ => None,
        }),
        objects: paths_of(|change| if let DocumentEdit::Object { path } = change { Some(path) } else { None }),
    }
}

/// Working state of `prepare_edit`: the view's surviving versions plus pending writes.
struct Editor<'a> {
    versions: &'a [Version],
    /// For each version, whether it is superseded.
    superseded: Vec<bool>,
    writes: BTreeMap<Path, (Kind, Bytes)>,
    /// Paths that must end up as objects, even if empty.
    objects: BTreeSet<Path>,
}

impl<'a> Editor<'a> {
    fn new(view: &'a Entry) -> Editor<'a> {
        let versions = view.live();
        Editor { versions, superseded: vec![false; versions.len()], writes: BTreeMap::new(), objects: BTreeSet::new() }
    }

    fn set(&mut self, path: &Path, leaves: &[Leaf]) {
        self.clear(path);
        for ancestor in path.ancestors() {
            self.clear_leaf(&ancestor, |_| true);
        }
        self.writes.extend(leaves.iter().map(|leaf| (leaf.path.clone(), (leaf.kind, leaf.value.clone()))));
    }

    fn remove(&mut self, path: &Path) {
        if self.clear(path) {
            self.objects.extend(path.parent());
        }
    }

    fn add(&mut self, path: &Path) {
        self.clear(path);
        self.writes.insert(path.clone(), (Kind::Element, Bytes::new()));
    }

    fn object(&mut self, path: &Path) {
        let is_not_map = |kind| kind != Kind::EmptyMap;
        self.clear_leaf(path, is_not_map);
        for ancestor in path.ancestors() {
            self.clear_leaf(&ancestor, is_not_map);
        }
        self.objects.insert(path.clone());
    }

    /// Supersedes the subtree at `path`. Returns true if it was non-empty.
    fn clear(&mut self, path: &Path) -> bool {
        let mut found = false;
        for index in self.lower_bound(path)..self.versions.len() {
            if !path.contains(&self.versions[index].path) {
                mutant!(PatchBeside, self.superseded[index] = true);
                break;
            }
            // A member may have the name of the deadlines' path.
            if path.is_root() || !self.versions[index].is_key_expiry() {
                found |= !std::mem::replace(&mut self.superseded[index], true);
            }
        }

        // Changes usually come in ascending order, so that no earlier one is in the way.
        if self.writes.last_key_value().is_none_or(|(last, _)| last < path) && self.objects.last().is_none_or(|last| last < path) {
            return found;
        }

        let writes: Vec<Path> =
            self.writes.range(path..).map(|write| write.0).take_while(|at| path.contains(at)).cloned().collect();
        let objects: Vec<Path> = self.objects.range(path..).take_while(|at| path.contains(at)).cloned().collect();
        for at in &writes {
            self.writes.remove(at);
        }
        for at in &objects {
            self.objects.remove(at);
        }

        found | !writes.is_empty() | !objects.is_empty()
    }

    /// Supersedes versions at exactly `path` whose kind satisfies `should_clear`.
    fn clear_leaf(&mut self, path: &Path, should_clear: impl Fn(Kind) -> bool) {
        for index in self.lower_bound(path)..self.versions.len() {
            let version = &self.versions[index];
            if version.path != *path {
                break;
            }
            self.superseded[index] |= should_clear(version.kind) && !version.is_key_expiry();
        }

        if self.writes.get(path).is_some_and(|(kind, _)| should_clear(*kind)) {
            self.writes.remove(path);
        }
    }

    /// Writes an empty map for each required object that no leaf implies, superseding empty maps at its ancestors. Goes deepest
    /// first, because each new map makes its ancestors non-empty.
    fn write_empty_maps(&mut self) {
        for path in std::mem::take(&mut self.objects).into_iter().rev() {
            if !self.is_object(&path) {
                for ancestor in path.ancestors() {
                    self.clear_leaf(&ancestor, |kind| kind == Kind::EmptyMap);
                }
                self.writes.insert(path, (Kind::EmptyMap, Bytes::new()));
            }
        }
    }

    /// True if a surviving version or pending write implies an object at `path`.
    fn is_object(&self, path: &Path) -> bool {
        let existing = self.lower_bound(path)..self.versions.len();
        let mut existing = existing
            .map(|index| (&self.versions[index], self.superseded[index]))
            .take_while(|(version, _)| path.contains(&version.path));
        let implies_object = |at: &Path, kind: Kind| at != path || kind == Kind::EmptyMap;
        let mut written = self.writes.range(path..).take_while(|(at, _)| path.contains(at));

        existing.any(|(version, superseded)| !superseded && !version.is_key_expiry() && implies_object(&version.path, version.kind))
            || written.any(|(at, (kind, _))| implies_object(at, *kind))
    }

    /// The index of the first version that sorts at or after `path`.
    fn lower_bound(&self, path: &Path) -> usize {
        self.versions.partition_point(|version| version.path < *path)
    }
}
