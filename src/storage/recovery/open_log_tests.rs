//! Opening a store on a full disk, and after peers rejected it as a stale copy.

use crate::storage::store_refusal;
use crate::storage::testing::harness::{Machine, law, state, steps};

#[test]
fn a_store_opens_on_a_full_disk_and_resumes_when_there_is_space() {
    law(12, &steps(60), |steps| {
        let mut machine = Machine::new(1);
        let run = |machine: &mut Machine| {
            steps.iter().for_each(|step| machine.step(*step));
            machine.settle();
            state(&machine.store)
        };
        let before = run(&mut machine);
        machine.disk.set_full(true);
        for _ in 0..4 {
            machine.restart();
            assert_eq!(state(&machine.store), before);
            machine.work(10);
            assert!(machine.store.is_full());
        }
        machine.disk.set_full(false);
        machine.sleep(2_000);
        machine.settle();
        assert!(!machine.store.is_full());
        let after = run(&mut machine);
        machine.restart();
        assert_eq!(state(&machine.store), after);
        Ok(())
    });
}

#[test]
fn scrubbing_does_not_report_a_segment_that_a_full_disk_has_no_space_for() {
    let mut machine = Machine::new(1);
    machine.disk.set_full(true);
    machine.restart();
    machine.side_by_side = 4;
    for _ in 0..20 {
        machine.sleep(crate::limits::SCRUB_PAUSE_MS_MAX);
        machine.work(10);
    }
    let scrubbed = machine.store.scrubbed();
    assert!(scrubbed.rounds > 0 && scrubbed.damaged == 0, "{scrubbed:?}");
}

#[test]
fn a_restart_loop_does_not_erase_the_history_that_identifies_an_old_copy() {
    let mut machine = Machine::new(1);
    let copied = machine.store.start();
    for _ in 0..30 {
        machine.restart();
        store_refusal(&machine.disk, "an old copy").unwrap();
    }
    assert_eq!(machine.store.past_starts().last(), Some(copied));
}
