//! Measures one script or block against its limits. The scripts of a block share its meter.

use super::{Abort, Clock, Lane};
use crate::limits;
use crate::ops::redis::allowance::Allowance;
use crate::ops::redis::execution::workspace::Workspace;
use crate::serial::Effect;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

#[derive(Clone)]
pub(in crate::ops::redis) struct Meter {
    pub(super) lane: Lane,
    /// The limit on the interpreter's memory, in bytes.
    pub(super) memory_max: usize,
    /// The limit on one value outside the interpreter.
    pub value_bytes_max: usize,
    pub(super) pattern_steps_max: usize,
    pub(super) time_max: Duration,
    clock: Rc<dyn Clock>,
    began: Duration,
    serial: Option<SerialStart>,
}

/// The workspace of a request at the serial port, and its sizes before that request.
#[derive(Clone)]
struct SerialStart {
    workspace: Rc<RefCell<Workspace>>,
    keys: usize,
    key_bytes: usize,
    effects: usize,
    effect_bytes: usize,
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
            serial: None,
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
    pub fn start_serial(allowance: Allowance, clock: Rc<dyn Clock>, workspace: &Rc<RefCell<Workspace>>) -> Meter {
        let before = workspace.borrow();
        let start = SerialStart {
            workspace: workspace.clone(),
            keys: before.dataset().keys().len(),
            key_bytes: before.dataset().memory_bytes(),
            effects: before.effects().len(),
            effect_bytes: before.effect_bytes(),
        };
        Meter { serial: Some(start), ..Meter::start(Lane::Heavy, allowance, clock) }
    }

    pub(super) fn with_memory_max(&self, memory_max: usize) -> Meter {
        Meter { memory_max, ..self.clone() }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.clock.now().map_or(Duration::MAX, |now| now.saturating_sub(self.began))
    }

    /// Fails once the time is up.
    pub fn check(&self) -> Result<(), Abort> {
        let elapsed = self.elapsed();
        if elapsed > self.time_max && elapsed - self.time_max > self.time_for_deletes() {
            return Err(Abort::TooSlow(self.time_max));
        }
        Ok(())
    }

    /// The extra time of a request that shrinks its database. A script that drains a queue would meet the same backlog at every
    /// retry, and an endless loop cannot delete more keys than there are.
    #[cold]
    fn time_for_deletes(&self) -> Duration {
        let Some(start) = &self.serial else { return Duration::ZERO };
        let workspace = start.workspace.borrow();
        let deleted = start.keys.saturating_sub(workspace.dataset().keys().len());

        // A flush is one effect, and needs no time for each key.
        let effects = workspace.effects().len().saturating_sub(start.effects);
        Duration::from_micros(limits::RESP_SCRIPT_MICROS_PER_DELETE * deleted.min(effects) as u64)
    }

    /// Fails once the request has changed too much of a serial database, or has lacked memory.
    pub fn check_effects(&self) -> Result<(), Abort> {
        let Some(start) = &self.serial else { return Ok(()) };
        let workspace = start.workspace.borrow();

        // A request that adds no data may be the only way to free some.
        let growth = workspace.dataset().memory_bytes().saturating_sub(start.key_bytes);
        let effects = if growth > 0 { workspace.effects().len().saturating_sub(start.effects) } else { 0 };
        workspace.scratch.check(growth + effects * size_of::<Effect>()).map_err(Abort::Failed)?;

        let bytes = workspace.effect_bytes() - start.effect_bytes;
        let bytes_max = self.value_bytes_max.max(limits::SERIAL_EFFECT_BYTES_MAX);
        if bytes > bytes_max { Err(Abort::LargeChange(bytes_max)) } else { Ok(()) }
    }
}
