//! Drafts of a change of expiry, which writes one deadline.

use super::{Draft, DraftError, Lifetime, View, check_seen};
use crate::broken::{mutant, unless_mutant};
use crate::coordinator::Cutoff;
use crate::vclock::version::Version;
use crate::vclock::{Deadline, DotSet, Dots, EXPIRY_PATH, Entry, ExpiresAt, Expiries, Kind, Newest, SignedContext, Timestamp};

/// Requires: the view has the versions of a majority.
pub(super) fn draft_deadline(view: View<'_>, signed: Option<&SignedContext>, lifetime: Lifetime) -> Result<Draft, DraftError> {
    check_seen(view, signed)?;

    let expiries = view.entry.expiries();
    if view.entry.live().iter().all(|version| version.kind == Kind::Term || expiries.has_expired(version, view.wall_ms)) {
        return Ok(Draft::new(Default::default(), Dots::new()));
    }

    // A time in the past deletes the values, so that no concurrent extension keeps them.
    let is_past = lifetime.expires_at.has_passed(lifetime.time.unix_ms());
    let (newest, digest) = lifetime.collection.unwrap_or_default();
    let digest = if is_past { 0 } else { digest };
    let deadline = Deadline { digest, ..next_deadline(view.entry.live(), &expiries, newest, view, lifetime.expires_at) };

    // The new deadline would govern some of the expired values. An expired counter TTL and a live extension stay, for the legacy
    // values that have yet to arrive.
    let expired = unless_mutant!(DeadlineKeepsExpired, expired_values(view.entry, &expiries, lifetime.time), Default::default());
    let is_replaced = |version: &Version| {
        let is_live_mark = version.kind == Kind::Term && !version.is_key_expiry() && !expiries.has_expired(version, view.wall_ms);
        is_past || version.is_deadline() || is_live_mark || expired.contains(version.dot)
    };
    let superseded = view.entry.live().iter().filter(|version| is_replaced(version)).map(|version| version.dot).collect();

    let mut draft = Draft::new([deadline.to_leaf(EXPIRY_PATH.clone())].into(), superseded).with_client_context(view.entry, signed);
    draft.times.push(Some(deadline.time));

    // A write with the receipt's context must not remove the deadline and leave its values.
    let mut seen = view.clock.clone();
    seen.union_with(view.entry.context());
    seen.extend(view.entry.dots().filter(|dot| !view.clock.contains(*dot)));

    // A replica with only the deadline could delete or reclaim it, and the values would have their old expiry again.
    let carries_values = unless_mutant!(DeadlineSentAlone, digest == 0, false);
    if carries_values {
        draft.context = seen;
        draft.carried.extend(view.entry.live().iter().filter(|version| !is_replaced(version)).cloned());
    } else {
        draft.receipt_mut().union_with(&seen);
    }
    Ok(draft)
}

fn expired_values(entry: &Entry, expiries: &Expiries, time: Cutoff) -> DotSet {
    let mut expired = time.expired_dots(entry);
    let winners = entry.live().iter().filter(|version| version.is_plain() && expiries.has_expired(version, time.unix_ms()));
    expired.extend(winners.map(|version| version.dot));
    expired
}

impl Draft {
    /// Reduces a change of expiry to its deadline. Requires: every replica has seen the values.
    pub(in crate::coordinator) fn omit_values(&mut self) {
        self.carried.clear();
        let seen = std::mem::replace(&mut self.context, self.superseded.iter().copied().collect());
        self.receipt_mut().union_with(&seen);
    }
}

/// A deadline that governs the live values among `versions`, those within `newest`, and what is added to them concurrently.
pub(super) fn next_deadline<'a>(
    versions: impl IntoIterator<Item = &'a Version>,
    expiries: &Expiries,
    mut newest: Newest,
    view: View<'_>,
    expires_at: ExpiresAt,
) -> Deadline {
    let mut since_ms = view.wall_ms.min(expires_at.last_live_ms());
    for version in versions {
        newest = newest.join(Newest::of(version));
        if !expiries.has_expired(version, view.wall_ms) {
            since_ms = since_ms.min(version.expires_at.last_live_ms());
            mutant!(DeadlineForgetsEarlier, continue);
            since_ms = since_ms.min(version.deadline().map_or(u64::MAX, |earlier| earlier.since_ms));
        }
    }

    // A write without a context replaces what is older, and must not replace the deadline alone.
    let time = view.time.max(newest.written.successor());
    let ttl_ms = expires_at.saturating_ms().saturating_sub(view.wall_ms);
    let until = Timestamp::from_wall_ms(view.time.wall_ms().saturating_add(ttl_ms)).predecessor().max(time);
    Deadline { expires_at, time, last_born: newest.born, since_ms, until, digest: 0 }
}
