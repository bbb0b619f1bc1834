//! Translates a filter into the tests that owners apply to their indexes.
//!
//! A field that meets a condition has a term in its ranges. The converse holds too, unless that term is cut.

use super::{Comparison, Condition, Filter, Test};
use crate::message::query::FieldTest;
use crate::vclock::terms::{Rank, Scalar, TermRange, is_cut, member_term};

impl Filter {
    /// The tests of the conditions, and that of the order.
    pub(crate) fn to_tests(&self) -> (Vec<FieldTest>, Option<FieldTest>) {
        (
            self.conditions.iter().map(|condition| self.to_test(condition)).collect(),
            self.order.as_ref().map(|order| self.to_test(order)),
        )
    }

    fn to_test(&self, condition: &Condition) -> FieldTest {
        let ranges = if condition.is_bound() || matches!(condition.test, Test::IsScalar) {
            // One sibling must meet all the bounds of a path.
            let bounds = self.conditions.iter().filter(|other| other.is_bound() && other.path == condition.path);
            Vec::from_iter(bounds.chain([condition]).flat_map(Condition::ranges).reduce(TermRange::intersection))
        } else {
            condition.ranges()
        };
        FieldTest { path: condition.path.clone(), ranges, is_negated: matches!(condition.test, Test::Missing) }
    }
}

impl Condition {
    fn ranges(&self) -> Vec<TermRange> {
        let fields = TermRange::of_ranks(Rank::Null, Rank::Array);
        let (comparison, operands) = match &self.test {
            Test::Compare(comparison, operands) => (*comparison, operands),
            Test::Exists => return vec![fields],
            Test::Missing => return vec![TermRange::of_ranks(Rank::Null, Rank::Bytes)],
            Test::IsScalar => return vec![TermRange::of_ranks(Rank::Null, Rank::String)],
        };

        let ranges_of = |operand: &Scalar| {
            let term = operand.term();
            let own = TermRange::of_term(&term);
            // Other values share a term that is cut, so it is never left out.
            let (below, above) =
                if is_cut(&term) { (own.high.clone(), own.low.clone()) } else { (own.low.clone(), own.high.clone()) };
            let comparable = match operand {
                Scalar::String(_) => TermRange::of_ranks(Rank::String, Rank::String),
                _ => TermRange::of_ranks(Rank::Negative, Rank::Positive),
            };

            match comparison {
                Comparison::Equal | Comparison::In => vec![own],
                Comparison::Has => vec![TermRange::of_term(&member_term(&term))],
                Comparison::NotEqual => {
                    vec![TermRange { high: below, ..fields.clone() }, TermRange { low: above, ..fields.clone() }]
                }
                Comparison::Less => vec![TermRange { high: below, ..comparable }],
                Comparison::LessOrEqual => vec![TermRange { high: own.high, ..comparable }],
                Comparison::Greater => vec![TermRange { low: above, ..comparable }],
                Comparison::GreaterOrEqual => vec![TermRange { low: own.low, ..comparable }],
            }
        };
        operands.iter().flat_map(ranges_of).collect()
    }
}
