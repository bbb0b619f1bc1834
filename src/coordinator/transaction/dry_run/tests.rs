//! An operation means the same however it is committed, and however much of its key is read.

use super::*;
use crate::coordinator::Intent;
use crate::message::operation::{Action, Conditional, Edit, Field, JsonWrite, Returns, ScoreOptions};
use crate::message::{Body, Change, Condition, Detail, Expiry, KeyStep, Part, StepWrite, WriteExpiry};
use crate::vclock::sorted::Score;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

const KEY: Bytes = Bytes::from_static(b"k");
const NOW_MS: u64 = 1_000_000;

fn pick<T: Clone>(rng: &mut ChaCha8Rng, items: &[T]) -> T {
    items[rng.random_range(0..items.len())].clone()
}

fn random_operation(rng: &mut ChaCha8Rng) -> Operation {
    let name = Bytes::from_static(pick(rng, &[&b"a"[..], b"m1", b"", b"a.\"\\\0", b"\xff"]));
    let value = Bytes::from_static(pick(rng, &[&b"1"[..], b"0.5", b"9223372036854775807", b"\n\"\x7f/\xc3\xa9", b"\xfe"]));
    let field = Box::new(Field { name: name.clone(), value: value.clone() });
    let score = Score::new(pick(rng, &[1.0, -2.5, f64::INFINITY, f64::NEG_INFINITY])).unwrap();
    let path = Path::parse(pick(rng, &["a", "a.b", "m1", "m1.x", "m1.y", "m1.x.z", "0"])).unwrap();
    let json = Bytes::from(pick(rng, &["1", "[2]", "{}", r#"{"b":"3"}"#]));
    let options = ScoreOptions { increments: rng.random(), only_greater: rng.random(), ..ScoreOptions::default() };
    let write = JsonWrite { path: path.clone(), is_element: false, json, may_create: true, may_replace: rng.random() };

    let operations = [
        Operation::ExpireAfter(5_000),
        Operation::Persist,
        Conditional::new([Condition::Absent], Action::Put(value.clone(), Expiry::Never), Returns::Flag).into(),
        Conditional::new([Condition::Equals(value.clone())], Action::Delete, Returns::Flag).on_string().into(),
        Operation::Add(1),
        Operation::AddFloat(value.clone()),
        Operation::AddMembers([name.clone()].into()),
        Operation::RemoveMembers([name.clone()].into()),
        Operation::SetFields([(name.clone(), value)].into()),
        Operation::CreateField(field.clone()),
        Operation::AddToField(name.clone(), 1),
        Operation::AddFloatToField(field),
        Operation::RemoveFields([name.clone()].into()),
        Operation::SetScores([(name.clone(), score)].into()),
        Operation::SetScoresIf(options, vec![(name.clone(), score)]),
        Operation::RemoveScores([name].into()),
        Operation::SetJson(Box::new(write)),
        Operation::DeleteJson(path),
    ];
    pick(rng, &operations)
}

/// A copy of an object with this many equal members, or of a missing key.
fn copy_of(count: usize, json: &str) -> DryRun {
    let mut copy = DryRun::new([(&KEY, None)].into_iter(), NOW_MS).unwrap();
    if count > 0 {
        let members = Vec::from_iter((1..=count).map(|number| format!("\"m{number}\":{json}")));
        commit(&mut copy, Edit::put(Body::Json(format!("{{{}}}", members.join(",")).into()), Expiry::Never));
    }
    copy
}

fn commit(copy: &mut DryRun, write: impl Into<StepWrite>) {
    copy.run(&TransactionRequest::new([KeyStep::on(KEY, Part::Whole).then(write)]).with_detail(Detail::Values)).unwrap();
}

/// The write as a native transaction expresses it.
fn through_client_form(write: impl Into<StepWrite>) -> StepWrite {
    let sent = TransactionRequest::new([KeyStep::new(KEY).then(write)]).to_client_form().unwrap();
    TransactionRequest::from(sent).steps.remove(0).write.unwrap()
}

fn state_of(copy: &DryRun) -> Option<(Option<Value>, u64)> {
    let Some(Reply::Found(found)) = copy.read(&KEY, &Path::ROOT, None) else { return None };
    Some((found.value, found.expiry_ms))
}

#[test]
fn a_proposer_with_a_part_of_a_key_agrees_with_a_block_that_has_all_of_it() {
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    for _ in 0..100 {
        let count = pick(rng, &[0, 1, INDEXED_LEAVES_MIN + 2]);
        let json = pick(rng, &["\"1\"", "1E-0", r#"{"x":1}"#]);
        let mut block = copy_of(count, json);
        let mut proposer = copy_of(count, json);
        proposer.indexed.extend(index(&proposer.keys.get(&KEY).unwrap().entry).map(|indexed| (KEY, indexed)));

        for _ in 0..12 {
            let operation = random_operation(rng);
            let expected = block.evaluate(&KEY, &operation).unwrap().map(|Evaluation { edit, outcome }| {
                if let Some(edit) = edit {
                    let write = if operation.is_cumulative() { StepWrite::from(operation.clone()) } else { edit.into() };
                    let has_client_form = !matches!(operation, Operation::AddFloatToField(_));
                    commit(&mut block, if rng.random() && has_client_form { through_client_form(write) } else { write });
                }
                outcome.counted()
            });

            let mut proposed = proposer.run(&TransactionRequest::of_operation(KEY, operation.clone())).unwrap();
            assert_eq!(proposed.results.remove(0).outcome, Some(expected), "{operation:?}");
            assert_eq!(state_of(&proposer), state_of(&block), "{operation:?}");
        }
    }
}

#[test]
fn members_are_written_as_their_merge_patch_would_write_them() {
    let rng = &mut ChaCha8Rng::seed_from_u64(2);
    let intent_of = |change| format!("{:?}", Intent::of(change, WriteExpiry::Unset).unwrap());
    let edits = std::iter::repeat_with(|| copy_of(0, "").evaluate(&KEY, &random_operation(rng))?.ok()?.edit).flatten();

    for edit in edits.filter(|edit| matches!(edit.change, Change::Members(_))).take(200) {
        let StepWrite::Edit(patch) = through_client_form(edit.clone()) else { panic!("{edit:?} has become no edit") };
        assert_eq!(intent_of(edit.change), intent_of(patch.change));
    }
}

#[test]
fn an_expiry_that_is_set_on_a_sample_holds_for_all_members() {
    let rng = &mut ChaCha8Rng::seed_from_u64(3);
    let mut sampled_expiries = 0;
    for _ in 0..40 {
        let json = pick(rng, &["\"1\"", "1E-0", r#"{"x":1}"#]);
        let mut whole = copy_of(INDEXED_LEAVES_MIN + 2, json);
        let mut sampled = copy_of(INDEXED_LEAVES_MIN + 2, json);

        for _ in 0..12 {
            let operation = random_operation(rng);
            let edit_on = |copy: &DryRun| copy.evaluate(&KEY, &operation).unwrap().ok().and_then(|evaluation| evaluation.edit);
            let other = edit_on(&whole);
            assert_eq!(edit_on(&sampled), other, "{operation:?}");

            let expiry = if rng.random_ratio(1, 4) { Expiry::Never } else { Expiry::At(NOW_MS + rng.random_range(0..20)) };

            for edit in other.into_iter().chain([Edit { change: Change::Expire, expiry }]) {
                let transaction = TransactionRequest::new([KeyStep::writing(KEY).then(edit)]).with_detail(Detail::Values);
                sampled.index_if_grown(&KEY);
                whole.run(&transaction).unwrap();
                sampled.run(&transaction).unwrap();
                assert_eq!(state_of(&sampled), state_of(&whole), "{transaction:?}");
            }
            sampled_expiries += usize::from(sampled.keys.get(&KEY).unwrap().omitted.leaves > 0);
        }
    }
    assert!(sampled_expiries > 200, "{sampled_expiries}");
}
