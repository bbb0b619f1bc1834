//! Shares the processors among the tests of one process.
//!
//! Most tests with real processes wait more than they compute, so `.cargo/runner` starts several for each core. A test that measures
//! memory or pauses counts as that many, so that fewer run beside it. No test is pinned to a core.

use std::cell::RefCell;
use std::fs::OpenOptions;
use std::io::Write;
use std::sync::{Condvar, LazyLock, Mutex};
use std::time::Instant;

/// `.cargo/runner` has the same number.
const SLOTS_PER_CORE: usize = 3;

static FREE_SLOTS: LazyLock<Mutex<usize>> =
    LazyLock::new(|| Mutex::new(SLOTS_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from)));
static SLOTS_FREED: Condvar = Condvar::new();
/// Held by the test that gets the next slots. Otherwise those that need one slot would starve one that needs several.
static NEXT_IN_LINE: Mutex<()> = Mutex::new(());

thread_local! {
    /// Each test has a thread of its own, so its slots are freed when it ends.
    static HELD: RefCell<Option<Slots>> = const { RefCell::new(None) };
}

/// Waits until the machine has room for the current test.
pub fn share_a_core() {
    hold(1);
}

/// Waits until the current test can have all slots of a core. Call it before the test starts its peers.
pub fn reserve_a_core() {
    hold(SLOTS_PER_CORE);
}

/// The measurements of peak memory and of pauses call this, so that no test forgets to reserve its core.
#[track_caller]
#[allow(dead_code, reason = "the simulator's tests include this file too")]
pub fn assert_has_a_core() {
    assert!(holds(SLOTS_PER_CORE), "a test that measures memory or pauses must first call `machine::reserve_a_core`");
}

fn holds(count: usize) -> bool {
    HELD.with_borrow(|held| held.as_ref().is_some_and(|slots| slots.count >= count))
}

fn hold(count: usize) {
    if holds(count) {
        return;
    }

    // Two tests that kept their slots while they waited for more could wait for each other.
    HELD.set(None);
    let began = Instant::now();
    HELD.set(Some(Slots::take(count)));
    report_wait(began);
}

struct Slots {
    count: usize,
}

impl Slots {
    fn take(count: usize) -> Slots {
        let _turn = NEXT_IN_LINE.lock().unwrap();
        let mut free = SLOTS_FREED.wait_while(FREE_SLOTS.lock().unwrap(), |free| *free < count).unwrap();
        *free -= count;
        Slots { count }
    }
}

impl Drop for Slots {
    fn drop(&mut self) {
        *FREE_SLOTS.lock().unwrap() += self.count;
        SLOTS_FREED.notify_one();
    }
}

/// The test runner counts a wait as part of the test, so `.ci/run` subtracts it when it lists the slowest tests.
fn report_wait(began: Instant) {
    let Some(path) = std::env::var_os("HENGE_TEST_WAITS") else { return };
    let line = format!("{} {:.3}\n", std::thread::current().name().unwrap_or_default(), began.elapsed().as_secs_f64());
    let mut file = OpenOptions::new().create(true).append(true).open(path).expect("HENGE_TEST_WAITS names a writable file");
    file.write_all(line.as_bytes()).expect("the disk has room");
}
