//! Shortens the expiries that the sharded port cannot store. Applications use such a time to mean "never", and expect no error.

use super::database::Database;
use crate::message::Expiry;
use crate::message::expiry_limit::{may_shorten, shorten};
use crate::message::operation::{Action, Operation};
use crate::ops::redis::backend::RedisBackend;

impl<B: RedisBackend> Database<B> {
    /// Brings the expiry that an operation sets within the limit. GT and LT still compare the time that was asked for.
    #[inline]
    pub(crate) fn limit_expiry(&self, operation: &mut Operation) {
        match operation {
            Operation::Put(_, expiry) => *expiry = self.limited(*expiry),
            Operation::If(conditional) => {
                if let Action::Put(_, expiry) | Action::Expire(expiry) = &mut conditional.action {
                    *expiry = self.limited(*expiry);
                }
            }
            Operation::ExpireAfter(ttl_ms) => {
                if let Expiry::At(at_ms) = self.limited(Expiry::After(*ttl_ms)) {
                    *operation = Operation::ExpireAt { at_ms, is_past: false };
                }
            }
            Operation::ExpireAt { at_ms, .. } => {
                if let Expiry::At(limited_ms) = self.limited(Expiry::At(*at_ms)) {
                    *at_ms = limited_ms;
                }
            }
            _ => {}
        }
    }

    #[inline]
    fn limited(&self, expiry: Expiry) -> Expiry {
        if may_shorten(expiry) { shorten(expiry, self.wall_ms()) } else { expiry }
    }
}
