//! Runs a single seed.

use crate::plan::schedule::Selection;
use crate::plan::{Plan, Plant};
use crate::trace::Trace;
use crate::trace::filter::Telling;
use crate::world::{Report, World};

/// A seed and overrides for its run.
#[derive(Clone, Debug)]
pub struct Case {
    /// The seed.
    pub seed: u64,
    /// The injected environment bug.
    pub plant: Plant,
    /// The enabled faults and clients.
    pub selection: Selection,
}

impl Case {
    /// A case with all faults and clients enabled.
    pub fn of(seed: u64, plant: Plant) -> Case {
        Case { seed, plant, selection: Selection::default() }
    }

    /// Runs the case and prints the events selected by `telling` to standard output.
    pub fn run(&self, telling: Telling) -> Report {
        let plan = Plan::draw(self.seed, self.plant);
        let mut world = World::of(plan, self.selection.clone(), Trace::telling(telling));
        world.schedule.tells = true;
        world.report()
    }
}

/// Runs a seed, printing the trace to standard output if `prints` is set.
pub fn run(seed: u64, plant: Plant, prints: bool) -> Report {
    run_plan(Plan::draw(seed, plant), prints)
}

/// Runs a plan, printing the trace to standard output if `prints` is set.
pub fn run_plan(plan: Plan, prints: bool) -> Report {
    World::new(plan, prints).report()
}
