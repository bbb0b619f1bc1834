use super::*;
use crate::message::Recipients;
use crate::vclock::version::{Life, Version};
use crate::vclock::{Actor, ExpiresAt, Timestamp, pack_without_values};

const ID: OperationId = OperationId(1);
/// Members 4 and 5 are the fallback nodes.
const OWNERS: [u128; 3] = [1, 2, 3];
/// Digest of member 1's entry.
const HASH: u64 = 77;

/// A read coordinated by member 1, with its outgoing messages.
struct Scenario {
    read: Read,
    effects: Effects,
    now_ms: u64,
}

fn targets(down: &[u128], slow: &[u128]) -> ReadTargets {
    let responsiveness = |member: u128| match (down.contains(&member), slow.contains(&member)) {
        (true, _) => Responsiveness::Down,
        (false, true) => Responsiveness::Slow,
        (false, false) => Responsiveness::Quick,
    };
    let owners = OWNERS.map(|member| (MemberId(member), responsiveness(member))).to_vec();
    let fallbacks = [4, 5].into_iter().filter(|member| !down.is_empty() && !down.contains(member)).map(MemberId).collect();
    ReadTargets { owners: owners.into(), stand_ins: fallbacks }
}

fn scenario(r: usize, targets: ReadTargets) -> Scenario {
    scenario_of(r, targets, Path::ROOT, DotSet::new())
}

fn scenario_of(r: usize, targets: ReadTargets, path: Path, must_see: DotSet) -> Scenario {
    let filter = ReadFilter { path, wall_ms: 1_000 };
    let read = Read::new((Bytes::from_static(b"k"), filter), targets, (r, must_see), MemberId(1));
    let mut scenario = Scenario { read, effects: Effects::default(), now_ms: 10 };
    assert!(scenario.begin(None).is_none());
    scenario
}

/// Starts a read with `local` as the result of the local read.
fn scenario_with(r: usize, local: &Entry, must_see: DotSet) -> (Scenario, Option<Merged>) {
    let filter = ReadFilter { path: Path::ROOT, wall_ms: 1_000 };
    let read = Read::new((Bytes::from_static(b"k"), filter), targets(&[], &[]), (r, must_see), MemberId(1));
    let mut scenario = Scenario { read, effects: Effects::default(), now_ms: 10 };
    let merged = scenario.begin(Some(LocalRead { entry: local.clone(), hash: HASH, complete: true }));
    (scenario, merged)
}

impl Scenario {
    fn begin(&mut self, local: Option<LocalRead>) -> Option<Merged> {
        self.outcome(|scenario| scenario.read.begin(ID, scenario.now_ms, local, &mut scenario.effects))
    }

    /// Drains the dots-only requests as (recipient, digest).
    fn hashes(&mut self) -> Vec<(u128, u64)> {
        let hash = |(to, message): (Recipients, PeerMessage)| match message {
            PeerMessage::Fetch(Fetch { hash, mode: FetchMode::Dots, .. }) => (to[0].0, hash),
            other => panic!("expected a dots-only fetch: {other:?}"),
        };
        self.effects.sends.drain(..).map(hash).collect()
    }

    fn digest_match(&mut self, from: u128) -> Option<Merged> {
        let agreed = Agreed { operation: ID, complete: true };
        self.outcome(|scenario| scenario.read.on_digest_match(scenario.now_ms, (MemberId(from), agreed), &mut scenario.effects))
    }

    /// Drains the requests as (recipient, mode).
    fn queried(&mut self) -> Vec<(u128, FetchMode)> {
        let queried = self.effects.sends.drain(..).map(|(to, message)| match message {
            PeerMessage::Fetch(fetch) => (to[0].0, fetch.mode),
            other => panic!("a read sends only fetches: {other:?}"),
        });
        queried.collect()
    }

    fn queried_members(&mut self) -> Vec<u128> {
        self.queried().into_iter().map(|(member, _)| member).collect()
    }

    fn respond(&mut self, from: u128, entry: &Entry, mode: FetchMode, complete: bool) -> Option<Merged> {
        let entry = if mode == FetchMode::Full { pack(entry) } else { pack_without_values(entry) };
        let fetched = Fetched { operation: ID, entry, mode, complete, holding: None };
        self.outcome(|scenario| scenario.read.on_fetched(ID, scenario.now_ms, (MemberId(from), &fetched), &mut scenario.effects))
    }

    fn full(&mut self, from: u128, entry: &Entry) -> Option<Merged> {
        self.respond(from, entry, FetchMode::Full, from <= 3)
    }

    fn dots(&mut self, from: u128, entry: &Entry) -> Option<Merged> {
        self.respond(from, entry, FetchMode::Dots, from <= 3)
    }

    fn update_targets(&mut self, targets: &ReadTargets) -> Option<Merged> {
        self.outcome(|scenario| scenario.read.update_targets(ID, scenario.now_ms, targets, &mut scenario.effects))
    }

    fn outcome(&mut self, step: impl FnOnce(&mut Scenario) -> Outcome<Merged>) -> Option<Merged> {
        match step(self) {
            Outcome::Done(merged) => Some(merged),
            Outcome::Pending => None,
            Outcome::Again => panic!("a read has one round"),
        }
    }
}

fn dot(n: u64) -> Dot {
    Dot { actor: Actor(7), counter: n }
}

fn version(n: u64, path: &str) -> Version {
    Version {
        dot: dot(n),
        path: Path::parse(path).expect("a path"),
        kind: Kind::Scalar,
        value: Bytes::copy_from_slice(n.to_string().as_bytes()),
        time: Timestamp(n),
        expires_at: ExpiresAt::NEVER,
        life: Life::OWN,
        whole: Default::default(),
    }
}

fn entry_with(versions: &[(u64, &str)]) -> Entry {
    Entry::new(versions.iter().map(|(n, path)| version(*n, path)).collect::<Vec<_>>(), DotSet::new())
}

fn empty_entry() -> Entry {
    Entry::default()
}

#[test]
fn one_owner_sends_values_and_the_others_dots() {
    let mut scenario = scenario(2, targets(&[], &[]));
    assert_eq!(scenario.queried(), [(1, FetchMode::Full), (2, FetchMode::Dots)]);
    assert!(scenario.full(1, &entry_with(&[(1, "")])).is_none());
    let merged = scenario.dots(2, &entry_with(&[(1, "")])).expect("the quorum is met");
    assert_eq!((merged.answered, merged.agreed, merged.stood_in, merged.behind.len()), (2, 2, 0, 0));
}

#[test]
fn digest_match_completes_the_read() {
    let (mut scenario, merged) = scenario_with(1, &entry_with(&[(1, "")]), DotSet::new());
    assert!(merged.is_some() && scenario.hashes().is_empty(), "no other replica is needed");
    let (mut scenario, merged) = scenario_with(2, &entry_with(&[(1, "")]), DotSet::new());
    assert!(merged.is_none());
    assert_eq!(scenario.hashes(), [(2, HASH)]);
    let merged = scenario.digest_match(2).expect("the quorum is met");
    assert_eq!((merged.answered, merged.agreed, merged.stood_in, merged.behind.len()), (2, 2, 0, 0));
    assert_eq!(merged.entry, entry_with(&[(1, "")]));
}

#[test]
fn digest_mismatch_fetches_contexts_from_matching_replicas() {
    // Member 2 has deleted dot 5; member 3 still holds it.
    let (mut scenario, _) = scenario_with(3, &entry_with(&[(1, "")]), DotSet::new());
    assert_eq!(scenario.hashes(), [(2, HASH), (3, HASH)]);
    assert!(scenario.digest_match(2).is_none());
    assert!(scenario.dots(3, &entry_with(&[(1, ""), (5, "")])).is_none());
    assert_eq!(scenario.hashes(), [(2, 0)]);
    assert!(scenario.digest_match(2).is_none(), "a digest match no longer suffices");
    let with_delete = Entry::new(vec![version(1, "")], [dot(5)].into_iter().collect());
    let merged = scenario.dots(2, &with_delete).expect("all three owners responded");
    assert_eq!(merged.entry.live(), entry_with(&[(1, "")]).live());
    assert_eq!(merged.behind, [MemberId(3)]);

    // Reverse order: the mismatch arrives before the match.
    let (mut scenario, _) = scenario_with(3, &entry_with(&[(1, "")]), DotSet::new());
    scenario.effects.sends.clear();
    assert!(scenario.dots(3, &entry_with(&[(1, ""), (5, "")])).is_none());
    assert_eq!(scenario.hashes(), [(2, 0)]);
}

#[test]
fn session_ahead_of_the_coordinator_disables_digest_reads() {
    let must_see: DotSet = [dot(2)].into_iter().collect();
    let (mut scenario, _) = scenario_with(2, &entry_with(&[(1, "")]), must_see.clone());
    assert_eq!(scenario.hashes(), [(2, 0)]);
    let (mut scenario, _) = scenario_with(2, &Entry::new(vec![version(1, "")], must_see.clone()), must_see);
    assert_eq!(scenario.hashes(), [(2, HASH)]);
}

#[test]
fn slow_owners_are_queried_last_and_down_owners_skipped() {
    assert_eq!(scenario(2, targets(&[], &[2])).queried_members(), [1, 3]);
    assert_eq!(scenario(3, targets(&[], &[2])).queried_members(), [1, 3, 2]);
    assert_eq!(scenario(2, targets(&[2], &[])).queried_members(), [1, 3], "two owners suffice without a fallback");
    assert_eq!(scenario(3, targets(&[2], &[])).queried_members(), [1, 3, 4]);
}

#[test]
fn hedge_requests_values_if_none_have_arrived() {
    let mut scenario = scenario(2, targets(&[1], &[]));
    assert_eq!(scenario.queried(), [(2, FetchMode::Full), (3, FetchMode::Dots)]);
    let mut late = scenario_of(1, targets(&[], &[]), Path::ROOT, DotSet::new());
    assert_eq!(late.queried(), [(1, FetchMode::Full)]);
    late.now_ms += 5;
    late.read.query_next_owner(ID, late.now_ms, &mut late.effects);
    assert_eq!(late.queried(), [(2, FetchMode::Full)], "the first one may never answer");
    assert!(late.full(2, &entry_with(&[(1, "")])).is_some());
}

#[test]
fn fallbacks_alone_can_return_a_plain_value() {
    let mut scenario = scenario(2, targets(&[1, 2, 3], &[]));
    assert_eq!(scenario.queried(), [(4, FetchMode::Full), (5, FetchMode::Full)]);
    assert!(scenario.full(4, &entry_with(&[(1, "")])).is_none());
    let merged = scenario.full(5, &empty_entry()).expect("the quorum is met");
    assert_eq!((merged.answered, merged.agreed, merged.stood_in), (2, 1, 2));
    assert!(merged.behind.is_empty(), "a fallback node is not repaired");
}

#[test]
fn sloppy_quorum_finds_values_but_never_reports_absence() {
    for (owner, fallback) in [(entry_with(&[(1, "")]), empty_entry()), (empty_entry(), entry_with(&[(1, "a"), (2, "b")]))] {
        let mut scenario = scenario(2, targets(&[2, 3], &[]));
        assert_eq!(scenario.queried_members(), [1, 4]);
        assert!(scenario.full(1, &owner).is_none());
        let merged = scenario.full(4, &fallback).expect("a value is found");
        assert_eq!((merged.answered, merged.stood_in), (2, 1));
    }
    let mut empty = scenario(2, targets(&[2, 3], &[]));
    empty.queried();
    assert!(empty.full(1, &empty_entry()).is_none());
    assert!(empty.full(4, &empty_entry()).is_none());
    assert_eq!(empty.queried_members(), [5], "the next fallback node may have it");
    assert!(!empty.read.is_exhausted());
    assert!(empty.full(5, &empty_entry()).is_none());
    assert!(empty.read.is_exhausted() && empty.read.partial_result().is_none());
    assert_eq!(empty.read.failure(), ReadFailure::Unsure { complete: 1, needed: 2 });
}

#[test]
fn documents_siblings_and_paths_need_a_complete_owner() {
    let path = Path::parse("a").expect("a path");
    for (stored, path) in [
        (entry_with(&[(1, "a")]), Path::ROOT),
        (entry_with(&[(1, ""), (2, "")]), Path::ROOT),
        (entry_with(&[(1, "")]), path.clone()),
        (entry_with(&[(1, "a")]), path),
        (Entry::new(vec![Version { kind: Kind::EmptyMap, ..version(1, "") }], DotSet::new()), Path::ROOT),
        (Entry::new(vec![Version { expires_at: ExpiresAt::at(1_000), ..version(1, "") }], DotSet::new()), Path::ROOT),
    ] {
        let mut scenario = scenario_of(2, targets(&[1, 2, 3], &[]), path, DotSet::new());
        assert!(scenario.full(4, &stored).is_none() && scenario.full(5, &stored).is_none(), "{stored:?}");
        assert!(scenario.read.is_exhausted() && scenario.read.partial_result().is_none());
        assert_eq!(scenario.read.failure(), ReadFailure::Unsure { complete: 0, needed: 2 });
    }
}

#[test]
fn absent_leaf_needs_r_complete_owners() {
    let path = Path::parse("b").expect("a path");
    let mut scenario = scenario_of(2, targets(&[2, 3], &[]), path.clone(), DotSet::new());
    assert!(scenario.full(1, &entry_with(&[(1, "a")])).is_none() && scenario.full(4, &empty_entry()).is_none());
    assert!(scenario.full(5, &empty_entry()).is_none() && scenario.read.is_exhausted());
    let mut enough = scenario_of(2, targets(&[3], &[]), path, DotSet::new());
    assert!(enough.full(1, &entry_with(&[(1, "a")])).is_none());
    assert!(enough.dots(2, &entry_with(&[(1, "a")])).is_some(), "two complete owners can confirm that the leaf is absent");
}

#[test]
fn incomplete_owner_counts_as_a_last_resort_and_is_repaired() {
    let mut scenario = scenario(2, targets(&[], &[]));
    assert_eq!(scenario.queried_members(), [1, 2]);
    assert!(scenario.full(1, &entry_with(&[(1, "")])).is_none());
    assert!(scenario.respond(2, &empty_entry(), FetchMode::Dots, false).is_none(), "the third owner may have newer data");
    assert_eq!(scenario.queried_members(), [3]);
    assert!(scenario.update_targets(&targets(&[3], &[])).is_some_and(|merged| {
        (merged.answered, merged.stood_in, merged.agreed) == (2, 1, 1) && merged.behind == [MemberId(2)]
    }));
    let mut absent = scenario_of(2, targets(&[], &[]), Path::ROOT, DotSet::new());
    assert!(absent.full(1, &empty_entry()).is_none() && absent.respond(2, &empty_entry(), FetchMode::Dots, false).is_none());
    assert!(absent.respond(3, &empty_entry(), FetchMode::Dots, false).is_none() && absent.read.is_exhausted());
    let merged = scenario_of(2, targets(&[], &[]), Path::ROOT, DotSet::new()).full(3, &empty_entry());
    assert!(merged.is_none(), "an unsolicited response does not count");
}

#[test]
fn late_owner_gets_no_fallback_until_it_is_down() {
    let mut scenario = scenario(2, targets(&[3], &[]));
    assert_eq!(scenario.queried_members(), [1, 2]);
    assert!(scenario.full(1, &entry_with(&[(1, "")])).is_none());
    scenario.read.resend(ID, 260, &mut scenario.effects);
    assert_eq!(scenario.queried_members(), [2], "resent; a live owner gets no fallback");
    assert!(scenario.update_targets(&targets(&[2, 3], &[])).is_none());
    assert_eq!(scenario.queried_members(), [4]);
    assert!(scenario.full(4, &empty_entry()).is_some_and(|merged| merged.stood_in == 1));
}

#[test]
fn incomplete_owner_counts_for_a_found_value_at_the_deadline() {
    let mut scenario = scenario(2, targets(&[], &[]));
    assert!(scenario.full(1, &entry_with(&[(1, "")])).is_none());
    assert!(scenario.read.partial_result().is_none(), "one answer is too few");
    assert!(scenario.respond(2, &entry_with(&[(1, "")]), FetchMode::Dots, false).is_none());
    assert!(scenario.read.partial_result().is_some_and(|merged| (merged.answered, merged.stood_in) == (2, 1)));
}

#[test]
fn value_expiring_during_a_read_needs_the_quorum_for_absence() {
    let expiring = || {
        let version = Version { expires_at: ExpiresAt::at(1_500), ..version(1, "") };
        Entry::new(vec![version], DotSet::new())
    };
    for (wall_ms, is_found) in [(1_499, true), (1_500, false)] {
        let mut scenario = scenario(2, targets(&[2, 3], &[]));
        assert!(scenario.full(1, &expiring()).is_none());
        scenario.read.set_wall_time(wall_ms);
        assert_eq!(scenario.full(4, &empty_entry()).is_some(), is_found, "at {wall_ms}");
        assert_eq!(scenario.read.partial_result().is_some(), is_found, "at {wall_ms}");
    }
    let mut scenario = scenario(2, targets(&[], &[]));
    assert!(scenario.full(1, &expiring()).is_none());
    scenario.read.set_wall_time(1_500);
    assert!(scenario.dots(2, &expiring()).is_some_and(|merged| merged.answered == 2), "two owners can confirm absence");
}

#[test]
fn session_read_queries_fallbacks() {
    let mut scenario = scenario_of(1, targets(&[3], &[]), Path::ROOT, [dot(9)].into_iter().collect());
    assert_eq!(scenario.queried_members(), [1]);
    assert!(scenario.full(1, &entry_with(&[(1, "")])).is_none());
    assert_eq!(scenario.queried_members(), [2]);
    assert!(scenario.dots(2, &entry_with(&[(1, "")])).is_none());
    assert_eq!(scenario.queried_members(), [4]);
    let merged = scenario
        .full(4, &Entry::new(vec![version(9, "")], [dot(1)].into_iter().collect()))
        .expect("the hint satisfies the session");
    assert_eq!(merged.entry.dots().collect::<Vec<_>>(), [dot(9)]);
    assert_eq!((merged.answered, merged.stood_in), (2, 0), "two complete owners would have confirmed absence");
}

#[test]
fn session_read_with_all_owners_up_queries_fallbacks_only_for_unseen_dots() {
    let all = || ReadTargets { stand_ins: vec![MemberId(4), MemberId(5)], ..targets(&[], &[]) };
    let must_see = || [dot(9)].into_iter().collect::<DotSet>();
    let mut scenario = scenario_of(2, all(), Path::ROOT, must_see());
    assert_eq!(scenario.queried_members(), [1, 2]);
    assert!(scenario.full(1, &empty_entry()).is_none() && scenario.dots(2, &empty_entry()).is_none());
    assert_eq!(scenario.queried_members(), [3], "an owner first");
    assert!(scenario.dots(3, &empty_entry()).is_none());
    assert_eq!(scenario.queried_members(), [4]);
    assert!(scenario.full(4, &empty_entry()).is_none());
    assert_eq!(scenario.queried_members(), [5]);
    let merged = scenario.full(5, &entry_with(&[(9, "")])).expect("the hint satisfies the session");
    assert_eq!((merged.entry.dots().collect::<Vec<_>>(), merged.answered, merged.stood_in), (vec![dot(9)], 3, 0));
    assert_eq!(merged.behind, OWNERS.map(MemberId));

    let mut lost = scenario_of(1, all(), Path::ROOT, must_see());
    for member in 1..=5 {
        assert!(!lost.read.is_exhausted(), "{member} was not queried");
        assert!(lost.full(member, &empty_entry()).is_none());
    }
    assert!(lost.read.is_exhausted() && lost.read.failure() == ReadFailure::SessionAhead);

    let mut seen = scenario_of(2, all(), Path::ROOT, must_see());
    assert!(seen.full(1, &empty_entry()).is_none());
    let deleted = Entry::new(Vec::new(), must_see());
    assert!(seen.dots(2, &deleted).is_some(), "seen and superseded");
    assert_eq!(seen.queried_members(), [1, 2]);
}

/// Tries all combinations of three owners and two fallback nodes being down, incomplete, empty or holding the key.
#[test]
fn not_found_needs_r_complete_owners() {
    let mut outcomes = [0; 3];
    for case in 0..3_u32.pow(5) * 8 * 3 {
        let (r, masks) = (1 + (case % 3) as usize, case / 3);
        let (holders, incomplete) = (masks / 8, masks % 8);
        let kind = |member: u128| holders / 3_u32.pow(member as u32 - 1) % 3;
        let down: Vec<u128> = (1..=5).filter(|member| kind(*member) == 0).collect();
        let mut scenario = scenario(r, targets(&down, &[]));
        let (mut complete, mut done) = (std::collections::BTreeSet::new(), None);
        // Every queried replica responds, one at a time.
        for _ in 0..10 {
            for (member, mode) in scenario.queried() {
                let is_complete = member <= 3 && incomplete >> (member - 1) & 1 == 0;
                complete.extend(is_complete.then_some(member));
                let stored = if kind(member) == 2 { entry_with(&[(1, "a")]) } else { empty_entry() };
                done = done.or(scenario.respond(member, &stored, mode, is_complete));
            }
        }
        let merged = done.or_else(|| scenario.read.partial_result());
        match merged {
            Some(merged) if merged.entry.live().is_empty() => {
                assert!(complete.len() >= r, "case {case}: {complete:?} of {r} reported the key absent");
                assert_eq!(merged.stood_in, 0);
                outcomes[0] += 1;
            }
            Some(merged) => {
                assert!(usize::from(merged.answered) >= r && merged.answered > merged.stood_in, "case {case}");
                outcomes[1] += 1;
            }
            None => {
                assert!(scenario.read.is_exhausted(), "case {case}: the read does not wait needlessly");
                outcomes[2] += 1;
            }
        }
    }
    assert!(outcomes.iter().all(|count| *count > 500), "every outcome occurs: {outcomes:?}");
}
