//! Drafts that change expiries. They write values again, with new dots and their original timestamps.

#[cfg(test)]
mod tests;

use super::ttl_leaf;
use crate::broken::mutant;
use crate::coordinator::draft::{Draft, DraftError, Leaves, View, check_seen};
use crate::vclock::version::Version;
use crate::vclock::{Dots, EXPIRY_PATH, Kind, Leaf, SignedContext, Timestamp, extensions};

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
        Draft { times, ..Draft::new(leaves, superseded) }
    }
}

/// Rewrites all live values. Counters get a TTL version (`Kind::Term`) instead, because other actors' amounts must keep their dots.
/// An extension extends the inherited expiries of members that this replica lacks (see `vclock::inherited`).
pub(in crate::coordinator) fn draft_expiry(
    never: bool,
    view: View<'_>,
    signed: Option<&SignedContext>,
) -> Result<Draft, DraftError> {
    check_seen(view, signed)?;

    let expiries = view.entry.expiries();
    let mut rewrite = Rewrite::default();
    let is_live = |version: &&Version| !expiries.has_expired(version, view.wall_ms);
    for version in view.entry.live().iter().filter(is_live) {
        match version.kind {
            Kind::Amount => {
                let has_ttl = rewrite.leaves.last().is_some_and(|last| last.path == version.path && last.kind == Kind::Term);
                if !never && !has_ttl {
                    let amounts = view.versions_of(&version.path, Kind::Amount).filter(is_live);
                    for time in view.ttl_times(amounts.map(|amount| amount.time)) {
                        rewrite.leaves.push(ttl_leaf(&version.path));
                        rewrite.times.push(Some(time));
                    }
                }
            }
            Kind::Term => rewrite.superseded.push(version.dot),
            _ => {
                rewrite.add(version);
                rewrite.superseded.push(version.dot);
            }
        }
    }
    let mut draft = rewrite.into_draft().with_client_context(view.entry, signed);

    // Keep the start of the earlier extensions, so that the new one applies to the same inherited expiries.
    let mut start = extensions(view.entry.live()).filter(is_live).map(|extension| extension.time).min();
    mutant!(ExtensionRestarts, start = None);
    let mut members = view.entry.live().iter().filter(|version| version.kind != Kind::Term && !version.path.is_root());
    // No write can have inherited anything before the key's first expiry.
    if members.any(|member| is_live(&member) && (start.is_some() || expiries.of(member) != 0)) {
        draft.add_extension(start.unwrap_or(Timestamp::from_wall_ms(view.wall_ms)));
    }
    Ok(draft)
}

fn is_extension(leaf: &Leaf) -> bool {
    leaf.kind == Kind::Term && leaf.path == EXPIRY_PATH
}

impl Draft {
    /// Adds an extension that starts at this time, unless there is one. Requires: each leaf has its entry in `times`.
    fn add_extension(&mut self, start: Timestamp) {
        let at = self.leaves.partition_point(|leaf| leaf.path <= EXPIRY_PATH);
        if !self.leaves[..at].last().is_some_and(is_extension) {
            self.leaves.insert(at, ttl_leaf(&EXPIRY_PATH));
            self.times.insert(at, Some(start));
        }
    }

    fn take_extension(&mut self) -> Option<Timestamp> {
        let at = self.leaves.partition_point(|leaf| leaf.path <= EXPIRY_PATH).checked_sub(1)?;
        if !is_extension(&self.leaves[at]) {
            return None;
        }

        self.leaves.remove(at);
        self.times.remove(at)
    }

    /// Joins the expiry drafts of consecutive parts of an entry, for a write without a context. Each part has the extensions.
    pub(crate) fn append(&mut self, mut next: Draft) {
        let extension = self.take_extension().or(next.take_extension());

        self.leaves.append(&mut next.leaves);
        self.times.append(&mut next.times);
        self.superseded.extend(next.superseded.into_iter().filter(|dot| !self.context.contains(*dot)));
        self.context.union_with(&next.context);
        self.receipt.union_with(&next.receipt);

        if let Some(start) = extension {
            self.add_extension(start);
        }
    }

    /// Marks the expiry of each new value as inherited.
    pub(crate) fn with_markers(mut self) -> Draft {
        for leaf in std::mem::take(&mut self.leaves) {
            let marker = ttl_leaf(&leaf.path);
            self.leaves.extend([leaf, marker]);
        }
        self
    }
}
