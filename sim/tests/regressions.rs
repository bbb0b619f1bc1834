//! Replays the regression seeds.

use sim::runner::regressions;
use sim::trace::filter::TraceFilter;

#[test]
fn regression_seeds_pass() {
    for regression in regressions::all() {
        let report = regression.case.run(TraceFilter::Nothing);
        let reason = report.violations.first().map(|violation| regression.failure_message(&violation.to_string()));
        assert_eq!(reason, None);
    }
}
