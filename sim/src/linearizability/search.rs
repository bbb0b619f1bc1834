//! Runs stateright's `LinearizabilityTester` on one group of keys.
//!
//! The tester backtracks without memoization or a limit, so the reference object adds both by rejecting steps. A rejected step can
//! never make an incorrect history pass.
//!
//! The tester does not let it reject the step of a call that never returns. Such a call therefore returns, with any result, after
//! the last event. That is equivalent: taking effect after everything else cannot be told from never taking effect.

use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The tester recurses once per call, and copies the remaining history at each level.
const CALLS_MAX: usize = 512;
/// The longest run of unknown calls that a restricted search tries.
const UNKNOWN_RUN_MAX: usize = 6;

/// The default search budget for one group of keys.
pub(crate) const STEPS_MAX: u64 = 5_000_000;

/// A call that took effect or may have, with its sequential specification. Times are distinct event numbers.
pub(crate) trait Operation {
    /// The default is the initial state.
    type State: Default + Ord;

    fn invoked_at(&self) -> u64;

    /// `None` if the outcome is unknown.
    fn returned_at(&self) -> Option<u64>;

    /// The next state; `None` if the call cannot have its outcome in this one, or is unknown and would have no effect.
    fn apply(&self, state: &Self::State) -> Option<Self::State>;
}

pub(crate) enum Verdict {
    Linearizable,
    Undecided,
    /// No order explains the replies up to this event.
    Violated {
        at: u64,
    },
}

/// Indices into [`Search::calls`].
type CallSet = BTreeSet<usize>;

/// A set of calls that have been ordered, and the state that they lead to.
type Position<O> = (CallSet, Rc<<O as Operation>::State>);

/// The data that all branches share.
struct Search<'a, O: Operation> {
    /// The calls that returned, in that order, followed by the unknown ones.
    calls: Vec<&'a O>,
    steps_left: Cell<u64>,
    /// How many unknown calls may take effect in a row.
    unknown_run_max: usize,
    /// The longest prefix of `calls` that a branch has ordered.
    explained: Cell<usize>,
    /// For each combination of remaining calls and state, the sets of unknown calls with which it was reached.
    visited: RefCell<BTreeMap<Position<O>, Vec<CallSet>>>,
}

/// The tester's reference object: the result of one partial order.
struct Branch<'a, O: Operation> {
    search: &'a Search<'a, O>,
    state: Rc<O::State>,
    /// Calls that returned and are not ordered yet.
    remaining: CallSet,
    /// Unknown calls that took effect.
    assumed: CallSet,
    /// How many of them did since the last call that returned.
    unknown_run: usize,
}

impl<O: Operation> Clone for Branch<'_, O> {
    fn clone(&self) -> Self {
        Branch { state: self.state.clone(), remaining: self.remaining.clone(), assumed: self.assumed.clone(), ..*self }
    }
}

/// True if the calls have their outcomes when most take effect as they return, a few earlier, and no unknown one does. With dozens
/// of concurrent calls, a search can spend all its steps before it reaches such an order.
pub(crate) fn holds_near_reply_order<O: Operation>(group: &[O]) -> bool {
    let mut order = Vec::from_iter(group.iter().filter(|call| call.returned_at().is_some()));
    order.sort_by_key(|call| call.returned_at());

    while let Some(failed) = first_failure(&order) {
        // A move that only puts the failure off by one place is no progress.
        let improves = |other: &Vec<&O>| first_failure(other).is_none_or(|index| index > failed + 1);
        let Some(better) = with_one_call_earlier(&order).find(improves) else { return false };
        order = better;
    }
    true
}

/// The index of the first call that cannot have its outcome.
fn first_failure<O: Operation>(order: &[&O]) -> Option<usize> {
    order.iter().enumerate().try_fold(O::State::default(), |state, (index, call)| call.apply(&state).ok_or(index)).err()
}

/// A call overtakes only those that returned after its start.
fn with_one_call_earlier<'a, O: Operation>(order: &[&'a O]) -> impl Iterator<Item = Vec<&'a O>> {
    (0..order.len()).flat_map(move |from| {
        let targets = (0..from).rev().take_while(move |to| order[*to].returned_at() > Some(order[from].invoked_at()));
        targets.map(move |to| {
            let mut moved = order.to_vec();
            moved[to..=from].rotate_right(1);
            moved
        })
    })
}

/// A full search can spend all its steps on permuting unknown calls. It is then repeated with only short runs of them, which may
/// find an order but cannot show that there is none.
pub(crate) fn run(group: &[impl Operation], steps: u64) -> Verdict {
    let finds_order = |unknown_run_max: usize| matches!(search(group, steps, unknown_run_max), Verdict::Linearizable);
    match search(group, steps, usize::MAX) {
        Verdict::Undecided if (1..=UNKNOWN_RUN_MAX).any(finds_order) => Verdict::Linearizable,
        verdict => verdict,
    }
}

fn search<O: Operation>(group: &[O], steps: u64, unknown_run_max: usize) -> Verdict {
    let mut returned: Vec<(u64, &O)> = group.iter().filter_map(|call| Some((call.returned_at()?, call))).collect();
    returned.sort_by_key(|&(at, _)| at);
    let unknown = group.iter().filter(|call| call.returned_at().is_none());
    let calls: Vec<&O> = returned.iter().map(|&(_, call)| call).chain(unknown).collect();
    if calls.len() > CALLS_MAX {
        return Verdict::Undecided;
    }
    let search =
        Search { calls, steps_left: Cell::new(steps), unknown_run_max, explained: Cell::new(0), visited: RefCell::default() };
    let root = Branch {
        search: &search,
        state: Rc::default(),
        remaining: (0..returned.len()).collect(),
        assumed: CallSet::new(),
        unknown_run: 0,
    };
    if tester(root).is_consistent() {
        Verdict::Linearizable
    } else if search.steps_left.get() == 0 {
        Verdict::Undecided
    } else {
        Verdict::Violated { at: returned[search.explained.get()].0 }
    }
}

/// Replays the history on few threads. The tester tries threads in order, so unknown calls get the last ones.
fn tester<O: Operation>(root: Branch<'_, O>) -> LinearizabilityTester<usize, Branch<'_, O>> {
    let mut busy_until: Vec<u64> = Vec::new();
    let mut events = Vec::new();
    for (index, call) in root.search.calls.iter().enumerate() {
        let returned_at = call.returned_at();
        let idle = returned_at.and_then(|_| busy_until.iter().position(|&until| until < call.invoked_at()));
        let thread = idle.unwrap_or_else(|| {
            busy_until.push(0);
            busy_until.len() - 1
        });
        busy_until[thread] = returned_at.unwrap_or(u64::MAX);
        events.extend([(call.invoked_at(), thread, Some(index)), (busy_until[thread], thread, None)]);
    }
    events.sort_unstable();
    let mut tester = LinearizabilityTester::new(root);
    for (_, thread, invocation) in events {
        let recorded = match invocation {
            Some(index) => tester.on_invoke(thread, index),
            None => tester.on_return(thread, ()),
        };
        recorded.expect("the calls of a thread do not overlap");
    }
    tester
}

impl<O: Operation> Branch<'_, O> {
    fn step(&mut self, index: usize) -> Option<()> {
        let Search { calls, steps_left, unknown_run_max, explained, .. } = self.search;
        self.unknown_run = if self.remaining.contains(&index) { 0 } else { self.unknown_run + 1 };
        if self.unknown_run > *unknown_run_max {
            return None;
        }
        steps_left.set(steps_left.get().checked_sub(1)?);
        self.state = Rc::new(calls[index].apply(&self.state)?);
        if !self.remaining.remove(&index) {
            self.assumed.insert(index);
        }
        if let Some(&first) = self.remaining.first() {
            explained.set(explained.get().max(first));
        }
        Some(())
    }

    /// False if another branch got here with a subset of the unknown calls: it has every continuation that this one has.
    fn visit(&self) -> bool {
        let mut visited = self.search.visited.borrow_mut();
        let earlier = visited.entry((self.remaining.clone(), self.state.clone())).or_default();
        let is_new = !earlier.iter().any(|assumed| assumed.is_subset(&self.assumed));
        if is_new {
            earlier.push(self.assumed.clone());
        }
        is_new
    }
}

impl<O: Operation> SequentialSpec for Branch<'_, O> {
    type Op = usize;
    type Ret = ();

    fn invoke(&mut self, _: &usize) {
        unreachable!("the tester only invokes calls that never return");
    }

    fn is_valid_step(&mut self, &index: &usize, _: &()) -> bool {
        self.remaining.is_empty() || (self.step(index).is_some() && self.visit())
    }
}
