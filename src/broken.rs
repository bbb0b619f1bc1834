//! Mutants: deliberate bugs, each breaking one rule, that the simulator must detect.
//!
//! Only a build with `--cfg henge_broken` can enable a mutant, chosen at run time for the whole process. In other builds
//! [`is_broken`] is a constant `false` and the compiler removes the mutated code. This is a cfg because a cargo feature of one
//! workspace member would leak into the release build of the others.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod rules;

pub use rules::{Rule, Suite};

/// A mutation hook: runs the action if the named mutant is enabled. Always a statement of its own, so that the production code is
/// what remains when the line is ignored.
macro_rules! mutant {
    ($rule:ident, $action:expr) => {
        if $crate::broken::is_broken($crate::broken::Rule::$rule) {
            $action;
        }
    };
}
pub(crate) use mutant;

/// The value of `right`, or of `wrong` under the named mutant. Only one of the two is evaluated.
macro_rules! unless_mutant {
    ($rule:ident, $right:expr, $wrong:expr $(,)?) => {
        if $crate::broken::is_broken($crate::broken::Rule::$rule) { $wrong } else { $right }
    };
}
pub(crate) use unless_mutant;

/// A `debug_assert!` that is skipped under the named mutants, so that those still test the simulator's oracles.
#[cfg(feature = "server")]
macro_rules! invariant {
    ($condition:expr, $message:literal, unless $($rule:ident)|+) => {
        debug_assert!($($crate::broken::is_broken($crate::broken::Rule::$rule))||+ || $condition, $message)
    };
}
#[cfg(feature = "server")]
pub(crate) use invariant;

/// True if this mutant is enabled.
#[cfg(not(henge_broken))]
#[inline(always)]
pub const fn is_broken(_rule: Rule) -> bool {
    false
}

#[cfg(henge_broken)]
pub use chosen::{break_rule, is_broken};

#[cfg(henge_broken)]
mod chosen {
    use super::Rule;
    use std::sync::atomic::{AtomicUsize, Ordering};

    const NONE: usize = usize::MAX;

    static BROKEN: AtomicUsize = AtomicUsize::new(NONE);

    /// Enables exactly this mutant for the whole process; `None` disables all.
    pub fn break_rule(rule: Option<Rule>) {
        BROKEN.store(rule.map_or(NONE, |rule| rule as usize), Ordering::Relaxed);
    }

    /// True if this mutant is enabled.
    #[inline]
    pub fn is_broken(rule: Rule) -> bool {
        BROKEN.load(Ordering::Relaxed) == rule as usize
    }
}
