//! Measures one script or block against its limits. The scripts of a block share its meter.

use super::{Abort, Clock, Lane};
use crate::limits;
use crate::ops::redis::allowance::Allowance;
use crate::ops::redis::execution::workspace::Workspace;
use std::rc::Rc;
use std::time::Duration;

#[derive(Clone)]
pub(in crate::ops::redis::session) struct Meter {
    pub(super) lane: Lane,
    /// The limit on the interpreter's memory, in bytes.
    pub(super) memory_max: usize,
    /// The limit on one value outside the interpreter.
    pub value_bytes_max: usize,
    pub(super) pattern_steps_max: usize,
    pub(super) time_max: Duration,
    clock: Rc<dyn Clock>,
    began: Duration,
    /// On the serial port, the size of the effects of the batch's earlier requests.
    earlier_effect_bytes: usize,
}

impl Meter {
    pub fn start(lane: Lane, allowance: Allowance, clock: Rc<dyn Clock>) -> Meter {
        let full = Meter {
            lane,
            memory_max: allowance.interpreter_bytes(),
            value_bytes_max: allowance.value_bytes(),
            pattern_steps_max: limits::RESP_SCRIPT_PATTERN_STEPS_PER_MS.saturating_mul(allowance.time.as_millis() as usize),
            time_max: allowance.time,
            began: clock.now().unwrap_or_default(),
            clock,
            earlier_effect_bytes: 0,
        };
        match lane {
            Lane::Heavy => full,
            Lane::Light => Meter {
                memory_max: limits::RESP_LIGHT_SCRIPT_MEMORY_MAX,
                value_bytes_max: limits::RESP_LIGHT_SCRIPT_MEMORY_MAX,
                pattern_steps_max: limits::RESP_LIGHT_SCRIPT_PATTERN_STEPS_MAX,
                time_max: Duration::from_millis(limits::RESP_LIGHT_SCRIPT_RUN_MS_MAX),
                ..full
            },
        }
    }

    /// Starts the meter of a request that is about to run on this workspace.
    pub fn start_serial(allowance: Allowance, clock: Rc<dyn Clock>, workspace: &Workspace) -> Meter {
        Meter { earlier_effect_bytes: workspace.effect_bytes(), ..Meter::start(Lane::Heavy, allowance, clock) }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.clock.now().map_or(Duration::MAX, |now| now.saturating_sub(self.began))
    }

    /// Fails once the time is up.
    pub fn check(&self) -> Result<(), Abort> {
        if self.elapsed() > self.time_max { Err(Abort::TooSlow(self.time_max)) } else { Ok(()) }
    }

    /// Fails once the request has changed too much of a serial database.
    pub fn check_effects(&self, workspace: &Workspace) -> Result<(), Abort> {
        let bytes_max = self.value_bytes_max.max(limits::SERIAL_EFFECT_BYTES_MAX);
        if workspace.effect_bytes() - self.earlier_effect_bytes > bytes_max { Err(Abort::LargeChange(bytes_max)) } else { Ok(()) }
    }
}
