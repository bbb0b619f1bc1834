//! Drafts of increments. Each writes an amount, into which it may *fold* earlier ones.
//!
//! A fold gives old amounts a new dot, so it undoes any delete of them that the view lacks.

use super::deadline::next_deadline;
use super::life::{Witness, longest_lived};
use super::{Draft, Lifetime, View};
use crate::broken::{mutant, unless_mutant};
use crate::limits::AMOUNTS_KEPT_MAX;
use crate::message::KeyRead;
use crate::vclock::version::{Life, Version};
use crate::vclock::{Dot, Dots, EXPIRY_PATH, ExpiresAt, Expiries, Kind, Leaf, Newest, Path, Timestamp, at_path};

/// The amounts that an increment folds. Each has one writer that may fold it, since two would count it twice.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FoldScope {
    /// The amounts of [`View::folds`] that are at least this recent, and any in excess of [`AMOUNTS_KEPT_MAX`].
    Since(Timestamp),
    /// The amounts of transactions that are at least this recent. Transactions are ordered with each other, and the new amount
    /// becomes one of theirs.
    Transacted(Timestamp),
}

impl FoldScope {
    pub const ALL: FoldScope = FoldScope::Since(Timestamp(0));
    pub const NONE: FoldScope = FoldScope::Since(Timestamp(u64::MAX));
}

pub(super) fn draft_amount(path: &Path, amount: i64, has_ttl: bool, view: View<'_>, lifetime: Lifetime) -> Draft {
    let expiries = view.entry.expiries();
    let as_read = lifetime.kept.and_then(|read| read.expires_at).unwrap_or(ExpiresAt::NEVER);
    let is_live = |version: &Version| {
        lifetime.kept != Some(KeyRead::MISSING) && !expiries.has_expired(version, view.wall_ms.min(as_read.last_live_ms()))
    };
    let witness = longest_lived(view.amounts(path), &expiries).map(|version| Witness { version, is_live: is_live(version) });
    let current = witness.filter(|witness| witness.is_live).map(|witness| witness.version);

    let mut sum = amount;
    let mut superseded = Dots::new();
    let foldable = current.into_iter().flat_map(|current| view.foldable(current, &expiries, lifetime.folding));
    for (index, version) in foldable.enumerate() {
        let is_kept = matches!(lifetime.folding, FoldScope::Since(time) if version.time < time && index < AMOUNTS_KEPT_MAX);
        if !is_kept && let Some(total) = sum.checked_add(version.amount()) {
            sum = total;
            superseded.push(version.dot);
        }
    }

    let is_transacted = matches!(lifetime.folding, FoldScope::Transacted(_));
    let mut draft = Draft::new([Leaf::amount(path, sum, is_transacted)].into(), superseded);
    draft.expires_at = Some(if has_ttl { lifetime.expires_at } else { current.map_or(as_read, |current| expiries.of(current)) });
    mutant!(AmountDropsExpiry, draft.expires_at = Some(lifetime.expires_at));

    // Sites that create a counter at the same time share its life. Any explicit life exempts the amount from counter TTLs.
    draft.life = if has_ttl { Life(view.time) } else { Life::FIRST };
    mutant!(NewCountersDiffer, draft.life = Life(view.time));

    // A new counter in a document continues the life of that, like any other field.
    let is_new_field = current.is_none() && !path.is_root() && lifetime.kept.is_some_and(|read| read.expires_at.is_some());
    let values = view.entry.live().iter().filter(|version| version.kind != Kind::Term);
    let document = if is_new_field { longest_lived(values, &expiries) } else { None };

    draft.continue_life(document.map(|version| Witness { version, is_live: true }).or(witness), view, lifetime);
    if has_ttl && current.is_some() {
        draft.add_counter_deadline(path, view, &expiries, lifetime.expires_at);
    }
    draft
}

impl Draft {
    /// Gives the other amounts of a counter the expiry of the new one.
    fn add_counter_deadline(&mut self, path: &Path, view: View<'_>, expiries: &Expiries, expires_at: ExpiresAt) {
        let counter = || at_path(view.entry.live(), path).iter().filter(|version| version.kind.is_counter());
        let found = counter().chain(at_path(view.entry.live(), &EXPIRY_PATH));
        let deadline = next_deadline(found, expiries, Newest { born: self.life.0, ..Newest::default() }, view, expires_at);

        let is_revived = |version: &Version| {
            let has_expired = version.kind == Kind::Amount && expiries.has_expired(version, view.wall_ms);
            has_expired && deadline.governs(Newest::of(version), version.expires_at)
        };
        self.supersede(&counter().filter(|version| version.is_deadline() || is_revived(version)).map(|old| old.dot).collect());
        self.leaves.push(deadline.to_leaf(path.clone()));
        self.times = vec![None, Some(deadline.time)];

        // A write with the receipt's context must not remove the deadline and leave its amounts.
        self.receipt_mut().extend(counter().map(|version| version.dot));
    }
}

impl<'a> View<'a> {
    /// How many amounts a plain increment could fold.
    pub(crate) fn count_foldable(self, path: &Path) -> usize {
        let expiries = self.entry.expiries();
        let current = longest_lived(self.amounts(path), &expiries).filter(|amount| !expiries.has_expired(amount, self.wall_ms));
        current.map_or(0, |current| self.foldable(current, &expiries, FoldScope::ALL).count())
    }

    /// The writer's amounts that have the life and expiry of `current`, oldest first.
    fn foldable(self, current: &Version, expiries: &Expiries, folding: FoldScope) -> impl Iterator<Item = &'a Version> {
        self.amounts(&current.path).filter(move |version| {
            let is_own = match folding {
                FoldScope::Since(_) => !version.is_transacted() && self.may_fold(version.dot),
                FoldScope::Transacted(since) => {
                    unless_mutant!(TransactionFoldsPlain, version.is_transacted() && version.time >= since, true)
                }
            };
            is_own && version.born() == current.born() && expiries.of(version) == expiries.of(current)
        })
    }

    fn amounts(self, path: &Path) -> impl Iterator<Item = &'a Version> {
        at_path(self.entry.live(), path).iter().filter(|version| version.kind == Kind::Amount)
    }

    /// Another peer or an earlier generation may have folded its own amounts already.
    fn may_fold(self, dot: Dot) -> bool {
        let Some(bound) = self.folds else { return false };
        mutant!(FoldsOlder, return dot.actor == bound.actor);
        mutant!(FoldsOthers, return dot.actor != bound.actor || dot.counter > bound.counter);
        dot.actor == bound.actor && dot.counter > bound.counter
    }
}
