use super::*;
use crate::vclock::version::Life;
use crate::vclock::{DotSet, ExpiresAt, Timestamp, pack};

const ID: OperationId = OperationId(1);

fn dot(n: u64) -> Dot {
    Dot { actor: Actor(7), counter: n }
}

fn version(n: u64, path: &str) -> Version {
    let value = Bytes::copy_from_slice(n.to_string().as_bytes());
    let path = Path::parse(path).expect("a path");
    Version {
        dot: dot(n),
        path,
        kind: Kind::Scalar,
        value,
        time: Timestamp::from_wall_ms(n),
        expires_at: ExpiresAt::NEVER,
        life: Life::OWN,
        whole: Default::default(),
    }
}

fn entry_with(versions: &[Version], superseded: &[u64]) -> Entry {
    Entry::new(versions.to_vec(), superseded.iter().map(|n| dot(*n)).collect::<DotSet>())
}

/// Members 1 to 3 own the key; 4 and 5 are fallback nodes. Members without an entry are down.
fn report(path: &str, entries: [Option<Entry>; 5]) -> WhyReport {
    let filter = ReadFilter { path: Path::parse(path).expect("a path"), wall_ms: 1_000 };
    let members: Vec<MemberId> = (1..=5).map(MemberId).collect();
    let is_live = |member: MemberId| entries[member.0 as usize - 1].is_some();
    let mut query = WhyQuery::new((Bytes::from_static(b"k"), filter), (members, 3), is_live);
    for (member, entry) in (1..).map(MemberId).zip(&entries) {
        let Some(entry) = entry else { continue };
        assert!(!query.is_done());
        let hint_targets = if member.0 > 3 && !entry.is_empty() { vec![MemberId(1)] } else { Vec::new() };
        let holding = Some(Box::new(ReplicaDiagnostics { context_intervals: 1, hint_targets }));
        let fetched = Fetched { operation: ID, entry: pack(entry), mode: FetchMode::Explain, complete: true, holding };
        query.on_fetched(member, &fetched);
    }
    assert!(query.is_done());
    query.report(|actor| (actor == Actor(7)).then_some(MemberId(1)))
}

fn results(report: &WhyReport, r: usize) -> Vec<(ReadOutcome, bool)> {
    report.quorums[r - 1].choices.iter().map(|choice| (choice.outcome, choice.same)).collect()
}

fn status(report: &WhyReport, n: u64) -> (VersionStatus, Vec<Dot>) {
    let version = report.versions.iter().find(|version| version.dot == dot(n)).expect("the version is reported");
    (version.status, version.concurrent.clone())
}

#[test]
fn reports_stale_replicas_and_the_result_of_each_quorum() {
    let (old, new) = (version(1, ""), version(2, ""));
    let current = || Some(entry_with(std::slice::from_ref(&new), &[1]));
    let found =
        report("", [current(), current(), Some(entry_with(std::slice::from_ref(&old), &[])), Some(entry_with(&[], &[])), None]);
    assert_eq!(status(&found, 1), (VersionStatus::Replaced, vec![dot(2)]));
    assert_eq!(status(&found, 2), (VersionStatus::Shown, vec![]));
    let replaced = &found.versions[0];
    assert_eq!((&replaced.held_by[..], &replaced.superseded_at[..]), (&[MemberId(3)][..], &[MemberId(1), MemberId(2)][..]));
    assert_eq!(replaced.author, Some(MemberId(1)));
    assert_eq!(results(&found, 1), [(ReadOutcome::Found, true), (ReadOutcome::Found, true), (ReadOutcome::Found, false)]);
    assert_eq!(results(&found, 2), [(ReadOutcome::Found, true); 3]);
    assert_eq!(results(&found, 3), [(ReadOutcome::Found, true)]);
    assert!(found.held[4].is_none() && found.held[3].as_ref().is_some_and(|held| !held.complete));
}

#[test]
fn distinguishes_siblings_from_independent_leaves() {
    let both = entry_with(&[version(1, "a"), version(2, "a"), version(3, "b")], &[]);
    let found = report("", [Some(both.clone()), Some(both), None, None, None]);
    assert_eq!(status(&found, 1), (VersionStatus::SiblingOlder, vec![dot(2)]));
    assert_eq!(status(&found, 2), (VersionStatus::SiblingNewest, vec![dot(1)]));
    assert_eq!(status(&found, 3), (VersionStatus::Shown, vec![]));
    let above = entry_with(&[version(1, "a"), version(2, "a.b"), version(3, "a.c")], &[]);
    let found = report("", [Some(above.clone()), Some(above), None, None, None]);
    assert_eq!(status(&found, 1).0, VersionStatus::SiblingOlder);
    assert_eq!(status(&found, 2), (VersionStatus::SiblingNewest, vec![dot(1)]), "an object is shown as a whole");
    assert_eq!(status(&found, 3).0, VersionStatus::SiblingNewest);
}

#[test]
fn filters_by_path_and_reports_expired_versions() {
    let held = || Some(entry_with(&[version(1, "a"), Version { expires_at: ExpiresAt::at(900), ..version(2, "b") }], &[]));
    let found = report("b", [held(), held(), held(), None, None]);
    assert_eq!((found.versions.len(), status(&found, 2).0), (1, VersionStatus::Expired));
    assert_eq!(results(&found, 2), [(ReadOutcome::Missing, true); 3]);
}

#[test]
fn absent_key_is_missing_with_a_quorum_and_unreachable_without() {
    let empty = || Some(entry_with(&[], &[]));
    let found = report("", [empty(), empty(), empty(), empty(), empty()]);
    assert!(found.versions.is_empty());
    assert_eq!(results(&found, 3), [(ReadOutcome::Missing, true)]);
    let found = report("", [empty(), None, None, empty(), empty()]);
    assert_eq!(results(&found, 1), [(ReadOutcome::Missing, true)]);
    assert_eq!(results(&found, 2), [(ReadOutcome::Unreachable, false)]);
}

#[test]
fn reports_hints_with_their_targets() {
    let hint = || Some(entry_with(&[version(1, "")], &[]));
    let found = report("", [None, None, None, hint(), Some(entry_with(&[], &[]))]);
    assert_eq!(found.held[3].as_ref().map(|held| &held.hint_targets[..]), Some(&[MemberId(1)][..]));
    assert_eq!((results(&found, 1), results(&found, 2)), (vec![(ReadOutcome::Found, true)], vec![(ReadOutcome::Found, true)]));
    assert_eq!(found.quorums[1].choices[0].members, [MemberId(4), MemberId(5)]);
    assert_eq!(results(&found, 3), [(ReadOutcome::Unreachable, false)]);
}
