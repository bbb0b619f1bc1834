//! The parsers of the S3 frontend.

mod chunks;
mod documents;
mod forms;
mod heads;
mod policies;
mod values;

use super::super::{Outcome, Target, outcome_class};
use henge::unstable::s3::Error;

pub(super) fn targets() -> Vec<Target> {
    [chunks::targets(), documents::targets(), forms::targets(), heads::targets(), policies::targets(), values::targets()].concat()
}

fn rejected(error: &Error) -> Outcome {
    // The first words of a message, which do not quote the input.
    let words: Vec<&str> = error.message.split(' ').take(7).collect();
    Outcome::Rejected(outcome_class(&words.join(" "), &[error.code as usize]))
}
