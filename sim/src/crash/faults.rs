//! Injects an I/O error or a power cut into each disk call, then checks recovery.

use super::power_cuts::{BATCHES, random_cut};
use super::wal_run::{Halt, History, Step, Violation, WalRun, must_open, script, second_script};
use super::{Counts, CrashConfig, run_parallel};
use crate::disk::{Faults, SimDisk, WriteFate};

/// Fails each call of a first run, and each call of a second run that recovers from a crash.
pub(super) fn failing_calls(seed: u64, config: CrashConfig) -> Result<Counts, Violation> {
    let steps = script(seed, BATCHES);
    let mut counts = fail_each_call(seed, config, &SimDisk::new(), &History::default(), &steps)?;
    let calls = count_calls(&SimDisk::new(), &History::default(), &steps)?;
    for crash in (1..6).map(|part| calls * part / 6) {
        let disk = SimDisk::new();
        disk.set_faults(Faults { crash: Some(crash), ..Faults::default() });
        let mut run = WalRun::new(&disk, History::default());
        expect_halt(run.run(&steps), crash)?;
        let crashed = random_cut(&disk, seed + crash);
        counts.add(fail_each_call(seed, config, &crashed, &run.history, &second_script(seed + crash))?);
    }
    Ok(counts)
}

fn fail_each_call(seed: u64, config: CrashConfig, disk: &SimDisk, history: &History, steps: &[Step]) -> Result<Counts, Violation> {
    let calls: Vec<u64> = (0..count_calls(disk, history, steps)?).step_by(config.call_stride).collect();
    run_parallel(config, &calls, |_, call| {
        let fail = Faults { fail: Some(*call), ..Faults::default() };
        let crash = Faults { crash: Some(*call), ..Faults::default() };
        let mut counts = Counts::default();
        for faults in [fail, crash] {
            let disk = disk.copy();
            disk.set_faults(faults);
            let mut run = WalRun::new(&disk, history.clone());
            expect_halt(run.run(steps), *call)?;
            disk.set_faults(Faults::default());
            counts.faults += check_restarts(&disk, &run.history, &|| format!("history {seed}, {faults:?}"))?;
        }
        Ok(counts)
    })
}

/// Number of disk calls in a fault-free run.
fn count_calls(disk: &SimDisk, history: &History, steps: &[Step]) -> Result<u64, Violation> {
    let baseline = disk.copy();
    baseline.set_faults(Faults::default());
    WalRun::new(&baseline, history.clone()).run(steps).map_err(|halt| violation(halt, "a fault-free run"))?;
    Ok(baseline.calls())
}

/// A disk failure must end the run.
fn expect_halt(result: Result<(), Halt>, call: u64) -> Result<(), Violation> {
    match result {
        Ok(()) => Err(Violation::new("a failed call went unnoticed", format!("call {call}"))),
        Err(Halt::Violation(violation)) => Err(violation),
        Err(Halt::Disk(_) | Halt::Open(_)) => Ok(()),
    }
}

fn violation(halt: Halt, scenario: &str) -> Violation {
    match halt {
        Halt::Violation(violation) => violation,
        other => Violation::new(other.to_string(), scenario),
    }
}

/// Restarts with and without a power cut, writes more, then cuts power and checks recovery again.
fn check_restarts(disk: &SimDisk, history: &History, scenario: &dyn Fn() -> String) -> Result<u64, Violation> {
    let mut states = 0;
    let cuts = [
        ("a process restart", disk.copy()),
        ("a power cut that loses all unsynced data", disk.after_power_cut(|_| WriteFate::Lost)),
        ("a power cut that keeps all unsynced data", disk.after_power_cut(|_| WriteFate::Kept)),
        ("a power cut", random_cut(disk, 1)),
        ("a power cut", random_cut(disk, 2)),
        ("a power cut", random_cut(disk, 3)),
        ("a power cut", random_cut(disk, 4)),
    ];
    for (seed, (description, start)) in cuts.into_iter().enumerate() {
        let scenario = || format!("{}, then {description}", scenario());
        must_open(&start.copy(), history, &scenario)?;
        let mut run = WalRun::new(&start, history.clone());
        run.run(&second_script(seed as u64)).map_err(|halt| violation(halt, &scenario()))?;
        let end = start.after_power_cut(|_| WriteFate::Lost);
        must_open(&end, &run.history, &|| format!("{}, more writes, and a power cut that loses all unsynced data", scenario()))?;
        states += 3;
    }
    Ok(states)
}
