//! The time and memory that a script may use in its lane.

use super::{Abort, Clock, Lane};
use crate::limits;
use std::rc::Rc;
use std::time::Duration;

#[derive(Clone)]
pub(in crate::ops::redis::session) struct Meter {
    pub(super) lane: Lane,
    /// The limit on the interpreter's memory, in bytes.
    pub(super) memory_max: usize,
    pub(super) pattern_steps_max: usize,
    time_max: Duration,
    clock: Rc<dyn Clock>,
    began: Duration,
}

impl Meter {
    pub(in crate::ops::redis::session) fn start(lane: Lane, clock: Rc<dyn Clock>) -> Meter {
        let began = clock.now().unwrap_or_default();
        match lane {
            Lane::Light => Meter {
                lane,
                memory_max: limits::RESP_LIGHT_SCRIPT_MEMORY_MAX,
                pattern_steps_max: limits::RESP_LIGHT_SCRIPT_PATTERN_STEPS_MAX,
                time_max: Duration::from_millis(limits::RESP_LIGHT_SCRIPT_RUN_MS_MAX),
                clock,
                began,
            },
            Lane::Heavy => Meter {
                lane,
                memory_max: limits::RESP_SCRIPT_MEMORY_MAX,
                pattern_steps_max: limits::RESP_SCRIPT_PATTERN_STEPS_MAX,
                time_max: Duration::from_millis(limits::RESP_SCRIPT_RUN_MS_MAX),
                clock,
                began,
            },
        }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.clock.now().map_or(Duration::MAX, |now| now.saturating_sub(self.began))
    }

    /// Fails once the time is up.
    pub(in crate::ops::redis::session) fn check(&self) -> Result<(), Abort> {
        if self.elapsed() > self.time_max { Err(Abort::TooSlow) } else { Ok(()) }
    }
}
