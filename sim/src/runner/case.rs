//! Runs a single seed.

use crate::plan::features::Features;
use crate::plan::schedule::Selection;
use crate::plan::{EnvBug, Plan};
use crate::trace::Trace;
use crate::trace::filter::TraceFilter;
use crate::world::{Report, World};

/// A seed and overrides for its run.
#[derive(Clone, Debug)]
pub struct Case {
    /// The seed.
    pub seed: u64,
    /// The injected environment bug.
    pub env_bug: EnvBug,
    /// The optional workloads and conditions.
    pub features: Features,
    /// The enabled faults and clients.
    pub selection: Selection,
}

impl Case {
    /// A case with the seed's features, and all faults and clients. An environment bug gets no features.
    pub fn new(seed: u64, env_bug: EnvBug) -> Case {
        let features = if env_bug == EnvBug::None { Features::draw(seed) } else { Features::default() };
        Case { seed, env_bug, features, selection: Selection::default() }
    }

    /// The case's plan.
    pub fn plan(&self) -> Plan {
        Plan::draw(self.seed, self.env_bug, self.features)
    }

    /// The arguments of `replay` for this case, apart from its environment bug.
    pub fn arguments(&self) -> String {
        format!("{} --features {}{}", self.seed, self.features, self.selection.options())
    }

    /// Runs the case and prints the events selected by `filter` to standard output.
    pub fn run(&self, filter: TraceFilter) -> Report {
        let mut world = World::with_selection(self.plan(), self.selection.clone(), Trace::with_filter(filter));
        world.schedule.records_descriptions = true;
        world.report()
    }
}

/// Runs a seed, printing the trace to standard output if `print_trace` is set.
pub fn run(seed: u64, env_bug: EnvBug, print_trace: bool) -> Report {
    run_plan(Case::new(seed, env_bug).plan(), print_trace)
}

/// Runs a plan, printing the trace to standard output if `print_trace` is set.
pub fn run_plan(plan: Plan, print_trace: bool) -> Report {
    World::new(plan, print_trace).report()
}
