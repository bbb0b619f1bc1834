//! Opening a store on a full disk, and after peers rejected it as a stale copy.

use crate::storage::store_refusal;
use crate::storage::testing::harness::{Harness, check_property, state, steps};

#[test]
fn a_store_opens_on_a_full_disk_and_resumes_when_there_is_space() {
    check_property(12, &steps(60), |steps| {
        let mut harness = Harness::new(1);
        let run = |harness: &mut Harness| {
            steps.iter().for_each(|step| harness.step(*step));
            harness.run_until_idle();
            state(&harness.store)
        };
        let before = run(&mut harness);
        harness.disk.set_full(true);
        for _ in 0..4 {
            harness.restart();
            assert_eq!(state(&harness.store), before);
            harness.work(10);
            assert!(harness.store.is_full());
        }
        harness.disk.set_full(false);
        harness.sleep(2_000);
        harness.run_until_idle();
        assert!(!harness.store.is_full());
        let after = run(&mut harness);
        harness.restart();
        assert_eq!(state(&harness.store), after);
        Ok(())
    });
}

#[test]
fn scrubbing_does_not_report_a_segment_that_a_full_disk_has_no_space_for() {
    let mut harness = Harness::new(1);
    harness.disk.set_full(true);
    harness.restart();
    harness.concurrency = 4;
    for _ in 0..20 {
        harness.sleep(crate::limits::SCRUB_PAUSE_MS_MAX);
        harness.work(10);
    }
    let scrubbed = harness.store.scrub_metrics();
    assert!(scrubbed.rounds > 0 && scrubbed.damaged == 0, "{scrubbed:?}");
}

#[test]
fn a_restart_loop_does_not_erase_the_history_that_identifies_an_old_copy() {
    let mut harness = Harness::new(1);
    let copied = harness.store.generation();
    for _ in 0..30 {
        harness.restart();
        store_refusal(&harness.disk, "an old copy").unwrap();
    }
    assert_eq!(harness.store.past_generations().last(), Some(copied));
}
