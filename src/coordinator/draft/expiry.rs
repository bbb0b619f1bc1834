//! Drafts that change expiries. They write values again, with new dots and their original timestamps.

#[cfg(test)]
mod tests;

use super::{Draft, DraftError, Leaves, View, check_seen, ttl_leaf};
use crate::broken::mutant;
use crate::vclock::{DotSet, Dots, Entry, Kind, Leaf, Renewal, SignedContext, Timestamp, Version, end_ms, marked_values};

#[derive(Default)]
struct Rewrite {
    leaves: Leaves,
    times: Vec<Option<Timestamp>>,
    superseded: Dots,
}

impl Rewrite {
    /// Adds a value unless it has a copy already. Concurrent rewrites each leave one, so copies would otherwise multiply. Requires:
    /// values are added in path order.
    fn add(&mut self, value: &Version) {
        let mut at_path = self.leaves.iter().zip(&self.times).rev().take_while(|(leaf, _)| leaf.path == value.path);
        let mut has_copy =
            at_path.any(|(leaf, time)| (*time, leaf.kind, &leaf.value) == (Some(value.time), value.kind, &value.value));
        mutant!(ExpiryMultipliesCopies, has_copy = false);
        if !has_copy {
            self.leaves.push(Leaf { path: value.path.clone(), kind: value.kind, value: value.value.clone() });
            self.times.push(Some(value.time));
        }
    }

    fn into_draft(self) -> Draft {
        let Rewrite { leaves, times, superseded } = self;
        let context: DotSet = superseded.iter().copied().collect();
        Draft {
            leaves,
            times,
            receipt: context.clone(),
            context,
            superseded,
            scope: None,
            remaining: DotSet::new(),
            expiry_ms: None,
        }
    }
}

/// Rewrites all live values. Counters get a TTL version (`Kind::Term`) instead, because other actors' amounts must keep their dots.
pub(super) fn draft_expiry(never: bool, view: View<'_>, signed: Option<&SignedContext>) -> Result<Draft, DraftError> {
    check_seen(view, signed)?;
    let (expiries, mut rewrite) = (view.entry.expiries(), Rewrite::default());
    for version in view.entry.versions().iter().filter(|version| !expiries.has_expired(version, view.wall_ms)) {
        match version.kind {
            Kind::Amount => {
                let has_ttl = rewrite.leaves.last().is_some_and(|last| last.path == version.path && last.kind == Kind::Term);
                if !never && !has_ttl {
                    rewrite.leaves.push(ttl_leaf(&version.path));
                    rewrite.times.push(None);
                }
            }
            Kind::Term => rewrite.superseded.push(version.dot),
            _ => {
                rewrite.add(version);
                rewrite.superseded.push(version.dot);
            }
        }
    }
    Ok(rewrite.into_draft().with_client_context(view.entry, signed))
}

impl Draft {
    /// The write of a whole entry's [`Entry::due_renewal`].
    pub(crate) fn renewal(entry: &Entry) -> Option<Draft> {
        let Renewal { outdated_ms, expiry_ms } = entry.due_renewal()?;
        let mut rewrite = Rewrite::default();
        for siblings in entry.versions().chunk_by(|a, b| a.path == b.path) {
            for [value, marker] in marked_values(siblings).filter(|[value, _]| outdated_ms.contains(&value.expiry_ms)) {
                let is_copy = |other: &&Version| (other.time, other.kind, &other.value) == (value.time, value.kind, &value.value);
                // Otherwise renewals would never end on a key whose expiry keeps changing.
                if !siblings.iter().filter(is_copy).any(|copy| end_ms(copy.expiry_ms) >= outdated_ms.end) {
                    rewrite.add(value);
                }
                rewrite.superseded.extend([value.dot, marker.dot]);
            }
        }
        let draft = Draft { expiry_ms: Some(expiry_ms), ..rewrite.into_draft() };
        // The next change of the expiry may miss this write too.
        Some(if expiry_ms == 0 { draft } else { draft.with_markers() })
    }

    /// Marks the expiry of each new value as inherited.
    pub(crate) fn with_markers(mut self) -> Draft {
        self.times = self.times.into_iter().flat_map(|time| [time; 2]).collect();
        for leaf in std::mem::take(&mut self.leaves) {
            let marker = ttl_leaf(&leaf.path);
            self.leaves.extend([leaf, marker]);
        }
        self
    }
}
