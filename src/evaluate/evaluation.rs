//! The result of evaluating an operation.

use crate::message::operation::{Edit, Outcome};
use crate::message::{Change, Expiry};

#[derive(PartialEq, Debug)]
pub(crate) struct Evaluation {
    /// `None` if there is nothing to write.
    pub edit: Option<Edit>,
    /// The operation's result, which holds once the edit is committed.
    pub outcome: Outcome,
}

impl Evaluation {
    pub(super) fn unchanged(outcome: Outcome) -> Evaluation {
        Evaluation { edit: None, outcome }
    }

    #[inline]
    pub(super) fn write(change: Change, expiry: Expiry, outcome: Outcome) -> Evaluation {
        Evaluation { edit: Some(Edit { change, expiry }), outcome }
    }

    /// A write that keeps the key's expiry.
    pub(super) fn update(change: Change, outcome: Outcome) -> Evaluation {
        Evaluation::write(change, Expiry::Keep, outcome)
    }

    /// A write that adds nothing that could expire.
    pub(super) fn remove(change: Change, outcome: Outcome) -> Evaluation {
        Evaluation::write(change, Expiry::Never, outcome)
    }
}
