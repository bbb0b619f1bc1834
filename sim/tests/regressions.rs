//! Replays the regression seeds.

use sim::runner::regressions;
use sim::trace::filter::Telling;

#[test]
fn regression_seeds_pass() {
    for regression in regressions::all() {
        let report = regression.case.run(Telling::Nothing);
        let objection = report.violations.first().map(|violation| regression.objection(&violation.to_string()));
        assert_eq!(objection, None);
    }
}
