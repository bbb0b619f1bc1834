//! Decides to which life of its key a write belongs, and so which deadlines govern it (see `vclock::deadline`).

use super::amount::{FoldScope, draft_amount};
use super::deadline::draft_deadline;
use super::{Draft, Intent, View};
use crate::broken::{mutant, unless_mutant};
use crate::coordinator::{Cutoff, PrepareError};
use crate::message::KeyRead;
use crate::vclock::version::{Life, Version};
use crate::vclock::{Deadline, DotSet, ExpiresAt, Expiries, Kind, Newest, Path, SignedContext, Size, subtree};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The inputs of a write besides its [`View`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lifetime {
    /// The requested expiry.
    pub expires_at: ExpiresAt,
    /// Present if the write keeps its key's expiry.
    pub kept: Option<KeyRead>,
    /// True if a field then keeps an earlier expiry of its own. Redis's HSET gives it the key's.
    pub keeps_fields: bool,
    pub folding: FoldScope,
    /// True if the coordinator reaches no majority of the owners.
    pub is_cut_off: bool,
    /// If a deadline is replicated alone: a bound on the values that the view omits, and the digest of the collection.
    pub collection: Option<(Newest, u64)>,
    /// The time by which a change of expiry deletes the values that have expired.
    pub time: Cutoff,
}

impl Lifetime {
    /// For [`Intent::draft`], whose caller names the expiry only in [`Draft::plan`]. The earliest possible one stands in for it,
    /// so the deadline governs all that it has found, and shortens nothing that is written later.
    pub(super) fn before_plan(expires: bool, view: View<'_>) -> Lifetime {
        let expires_at = if expires { ExpiresAt::at(view.wall_ms.saturating_add(1)) } else { ExpiresAt::NEVER };
        let time = Cutoff::unchecked(view.wall_ms);
        Lifetime { expires_at, kept: None, keeps_fields: false, folding: FoldScope::ALL, is_cut_off: false, collection: None, time }
    }
}

/// The stored value whose life an addition continues.
#[derive(Clone, Copy)]
pub(super) struct Witness<'a> {
    pub version: &'a Version,
    /// False if the addition starts the key again. It takes the life all the same, in case this replica has missed an extension.
    pub is_live: bool,
}

impl Intent {
    /// Like [`Intent::prepare`], with lives and deadlines.
    pub(crate) fn prepare_in_life(
        &self,
        view: View<'_>,
        signed: Option<&SignedContext>,
        lifetime: Lifetime,
    ) -> Result<Draft, PrepareError> {
        let mut draft = match self {
            Intent::Expire { .. } => return Ok(draft_deadline(view, signed, lifetime)?),
            Intent::Increment { path, amount, ends: has_ttl } => {
                self.check_increment(view)?;
                let mut draft = draft_amount(path, *amount, *has_ttl, view, lifetime);
                draft.pass_context(signed);
                draft.check(view, true, Size::default())?;
                self.keep_scores(&mut draft, view)?;
                return Ok(draft);
            }
            _ => self.prepare(view, signed, !lifetime.expires_at.is_never() && lifetime.kept.is_none())?,
        };
        self.keep_scores(&mut draft, view)?;
        self.leave_markers(&mut draft, view, lifetime);

        let values = view.entry.live().iter().filter(|version| version.kind != Kind::Term);
        let (longest, is_live) = match lifetime.kept {
            _ if draft.leaves.is_empty() => return Ok(draft),
            // An edited array, or the object that a removal has emptied, continues what it replaces.
            _ if draft.expires_at.is_some() => {
                (longest_lived(values.filter(|value| draft.context.contains(value.dot)), &view.entry.expiries()), true)
            }
            // The write has the expiry that was read. A longer-lived value may have arrived since, and with its later life the
            // write would miss a concurrent extension of that expiry.
            Some(read) => {
                let horizon =
                    unless_mutant!(AdditionTakesUnreadLife, read.expires_at.unwrap_or(ExpiresAt::NEVER), ExpiresAt::NEVER);
                (longest_lived_until(values, &view.entry.expiries(), horizon), read.expires_at.is_some())
            }
            None => (None, false),
        };

        if is_live {
            draft.keep_deadlines(view);
        }
        draft.continue_life(longest.map(|version| Witness { version, is_live }), view, lifetime);
        if is_live && lifetime.keeps_fields && draft.expires_at.is_none() {
            draft.keep_field_expiries(self.target(), view, lifetime.expires_at);
        }
        Ok(draft)
    }
}

impl View<'_> {
    /// When the last of the key's values expires; `None` if it has none. Those in the client's context count even if they have
    /// just expired, so that the patch of a session does not start it again.
    pub(crate) fn key_expiry(self, signed: Option<&SignedContext>) -> Option<ExpiresAt> {
        let expiries = self.entry.expiries();
        let was_read = |value: &Version| signed.is_some_and(|signed| signed.live.contains(value.dot));
        let values = self.entry.live().iter().filter(|version| version.kind != Kind::Term);
        values.filter(|value| !expiries.has_expired(value, self.wall_ms) || was_read(value)).map(|value| expiries.of(value)).max()
    }
}

/// Of equals it picks the oldest life, which a concurrent deadline is most likely to have found.
pub(super) fn longest_lived<'a>(values: impl Iterator<Item = &'a Version>, expiries: &Expiries) -> Option<&'a Version> {
    longest_lived_until(values, expiries, ExpiresAt::NEVER)
}

/// Like [`longest_lived`], but all values that live until `horizon` are equals.
fn longest_lived_until<'a>(
    values: impl Iterator<Item = &'a Version>,
    expiries: &Expiries,
    horizon: ExpiresAt,
) -> Option<&'a Version> {
    values.max_by_key(|value| (expiries.of(value).min(horizon), Reverse(value.born())))
}

impl Draft {
    /// Gives the new values the life of a witness, if there is one.
    pub(super) fn continue_life(&mut self, mut witness: Option<Witness<'_>>, view: View<'_>, lifetime: Lifetime) {
        mutant!(AdditionStartsLife, witness = None);
        mutant!(LateAdditionStartsLife, witness = witness.filter(|witness| witness.is_live));
        self.life = witness.map_or(self.life, |witness| Life(witness.version.born()));

        if !view.entry.live().iter().any(Version::is_deadline) {
            return;
        }

        let new = Newest { born: self.life.start(view.time), written: view.time };
        let expires_at = self.expires_at.unwrap_or(lifetime.expires_at);
        let applies = |term: &&Version| {
            term.is_key_expiry() || self.leaves.first().is_some_and(|leaf| leaf.kind == Kind::Amount && leaf.path == term.path)
        };
        let kept = view.entry.live().iter().filter(|term| term.is_deadline() && !self.context.contains(term.dot)).filter(applies);
        let deadlines = kept.filter_map(Version::deadline);

        // A deadline from a faster clock can reach beyond this write's timestamp, although the write has seen and rejected it.
        let is_wanted = |deadline: &Deadline| {
            witness.is_some_and(|Witness { version, is_live }| is_live && deadline.governs(Newest::of(version), version.expires_at))
        };
        let unwanted = deadlines.clone().filter(|deadline| deadline.governs(new, expires_at) && !is_wanted(deadline));
        let Some(until) = unwanted.clone().map(|deadline| deadline.until).max() else { return };
        mutant!(DeadlineCapturesNewValue, return);

        // A later timestamp keeps the life, but pushes the hybrid clocks ahead. So only a site that may miss extensions uses it.
        let have_ended = unwanted.clone().all(|deadline| deadline.expires_at.has_passed(view.wall_ms));
        if lifetime.is_cut_off && have_ended && expires_at.is_never() && witness.is_some() {
            self.times = vec![Some(until.successor()); self.leaves.len()];
        } else {
            self.life = Life(deadlines.map(|deadline| deadline.last_born.successor()).fold(view.time, Ord::max));
        }
    }

    /// Lets each leaf end with the value that it replaces or is added to, if that is before `key_expiry`. `target` is the one path
    /// that is set.
    fn keep_field_expiries(&mut self, target: Option<&Path>, view: View<'_>, key_expiry: ExpiresAt) {
        mutant!(FieldTakesKeyExpiry, return);
        let expiries = view.entry.expiries();
        let ends_early = |value: &Version| value.kind != Kind::Term && expiries.of(value) < key_expiry;
        if !view.entry.live().iter().any(ends_early) {
            return;
        }

        let longest_at = |path: &Path, counts: &dyn Fn(&Version) -> bool| {
            let values = subtree(view.entry.live(), path).iter().filter(|version| version.kind != Kind::Term && counts(version));
            longest_lived(values, &expiries).filter(|value| !expiries.has_expired(value, view.wall_ms))
        };
        // Fields that were added one by one do not give their object an expiry.
        let mut enclosing = BTreeMap::new();
        let mut value_at = |path: Path| {
            let is_its_value =
                |version: &Version| version.whole.is_at(&path) || (version.path == path && version.kind != Kind::EmptyMap);
            *enclosing.entry(path.clone()).or_insert_with(|| longest_at(&path, &is_its_value))
        };

        let mut kept_at = |path: &Path| {
            let longest = longest_at(path, &|_| true).or_else(|| path.ancestors().skip(1).filter_map(&mut value_at).last());
            longest.filter(|value| ends_early(value)).map(|value| (expiries.of(value), Life(value.born())))
        };
        self.kept = match target {
            Some(path) => vec![kept_at(path); self.leaves.len()],
            None => self.leaves.iter().map(|leaf| kept_at(&leaf.path)).collect(),
        };
    }

    /// A string that keeps its key's expiry must leave the deadlines to a concurrent one, which may win.
    fn keep_deadlines(&mut self, view: View<'_>) {
        mutant!(KeptExpiryDropsDeadline, return);

        let deadlines = view.entry.live().iter().filter(|version| version.is_key_expiry() && version.is_deadline());
        let kept: DotSet = deadlines.map(|deadline| deadline.dot).filter(|dot| self.context.contains(*dot)).collect();
        if !kept.is_empty() {
            self.context.subtract(&kept);
            self.receipt_mut().union_with(&kept);
            self.superseded.retain(|dot| !kept.contains(*dot));
        }
    }
}
