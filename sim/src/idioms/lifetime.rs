//! When a client may find a key that only it writes.

use super::{Application, Span};

/// The true times between which a key ends (milliseconds).
#[derive(Clone, Copy, Debug)]
pub(super) struct Lifetime {
    earliest_end: u64,
    latest_end: u64,
}

impl Lifetime {
    /// For a key that got the application's TTL during this request.
    pub fn starting(request: Span, application: &Application) -> Lifetime {
        Lifetime {
            earliest_end: (request.sent + application.ttl_ms).saturating_sub(application.tolerance_ms),
            latest_end: request.ended + application.ttl_ms + application.tolerance_ms,
        }
    }

    pub fn is_over(self, now_ms: u64) -> bool {
        now_ms > self.latest_end
    }

    /// Checks whether a request was right to find the key, or to miss it.
    pub fn check(self, is_found: bool, request: Span) -> Result<(), String> {
        if is_found && self.is_over(request.sent) {
            return Err(format!("the key outlives its TTL: found in {request:?}, after {self:?}"));
        }
        if !is_found && request.ended < self.earliest_end {
            return Err(format!("the key ends early: missing in {request:?}, before {self:?}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn either_result_is_right_only_around_the_end() {
        let lifetime = Lifetime { earliest_end: 100, latest_end: 120 };
        let verdicts = |sent, ended| [true, false].map(|is_found| lifetime.check(is_found, Span { sent, ended }).is_ok());

        assert_eq!(verdicts(90, 99), [true, false]);
        assert_eq!(verdicts(90, 100), [true, true]);
        assert_eq!(verdicts(120, 130), [true, true]);
        assert_eq!(verdicts(121, 130), [false, true]);
    }
}
