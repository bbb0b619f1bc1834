//! The model of a few documents that one client changes, and the results that its queries must have.
//!
//! It evaluates conditions on its own values, and uses neither the product's filters nor its terms.

use std::collections::BTreeSet;

/// Two strings that an index cannot tell apart, and a short one.
pub fn text(number: u64) -> String {
    if number == 0 { "short".to_string() } else { format!("{}{number}", "long".repeat(40)) }
}

/// `x` is a number, `y` a [`text`], `n` a counter, and `tags` a set.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Document {
    pub x: Option<u64>,
    pub y: Option<u64>,
    pub n: Option<u64>,
    pub tags: BTreeSet<u64>,
}

/// The client's model of a key during a query.
#[derive(Clone, Debug)]
pub enum Known {
    /// It has had no other states. `None` is that of an absent key.
    States(Vec<Option<Document>>),
    /// A write has failed, or may have left siblings.
    Nothing,
}

#[derive(Clone, Copy, Debug)]
pub enum Condition {
    XIs(u64),
    XIsNot(u64),
    XAtLeast(u64),
    XIn(u64, u64),
    XMissing,
    YIs(u64),
    YExists,
    NAbove(u64),
    HasTag(u64),
    FirstTagIs(u64),
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Order {
    Key,
    X,
    N,
}

#[derive(Clone, Debug)]
pub struct Query {
    pub conditions: Vec<Condition>,
    pub order: Order,
    pub is_reversed: bool,
}

impl Document {
    /// Its text as a read returns it. Every document has an `id`, so that none is empty.
    pub fn json(&self) -> String {
        let tags = Vec::from_iter(self.tags.iter().map(|tag| format!(r#""{tag}""#))).join(",");
        let members = [
            Some(r#""id":0"#.to_string()),
            self.n.map(|n| format!(r#""n":{n}"#)),
            (!tags.is_empty()).then(|| format!(r#""tags":[{tags}]"#)),
            self.x.map(|x| format!(r#""x":{x}"#)),
            self.y.map(|y| format!(r#""y":"{}""#, text(y))),
        ];
        format!("{{{}}}", Vec::from_iter(members.into_iter().flatten()).join(","))
    }
}

impl Condition {
    /// In the syntax of `where`.
    pub fn text(self) -> String {
        match self {
            Condition::XIs(x) => format!("x={x}"),
            Condition::XIsNot(x) => format!("x!={x}"),
            Condition::XAtLeast(x) => format!("x>={x}"),
            Condition::XIn(one, other) => format!("x in [{one},{other}]"),
            Condition::XMissing => "x missing".to_string(),
            Condition::YIs(y) => format!(r#"y="{}""#, text(y)),
            Condition::YExists => "y exists".to_string(),
            Condition::NAbove(n) => format!("n>{n}"),
            Condition::HasTag(tag) => format!(r#"tags has "{tag}""#),
            Condition::FirstTagIs(tag) => format!(r#"tags.0="{tag}""#),
        }
    }

    fn holds(self, Document { x, y, n, tags }: &Document) -> bool {
        match self {
            Condition::XIs(other) => *x == Some(other),
            Condition::XIsNot(other) => x.is_some_and(|x| x != other),
            Condition::XAtLeast(least) => *x >= Some(least),
            Condition::XIn(one, other) => [Some(one), Some(other)].contains(x),
            Condition::XMissing => x.is_none(),
            Condition::YIs(other) => *y == Some(other),
            Condition::YExists => y.is_some(),
            Condition::NAbove(bound) => *n > Some(bound),
            Condition::HasTag(tag) => tags.contains(&tag),
            Condition::FirstTagIs(tag) => tags.first() == Some(&tag),
        }
    }
}

impl Query {
    /// The value by which a state is ordered, if it matches.
    fn rank(&self, state: &Option<Document>) -> Option<u64> {
        let document = state.as_ref().filter(|document| self.conditions.iter().all(|condition| condition.holds(document)))?;
        match self.order {
            Order::Key => Some(0),
            Order::X => document.x,
            Order::N => document.n,
        }
    }

    /// The rank of a key, or that it does not match, if all of its states agree on that.
    fn settled_rank(&self, known: &Known) -> Option<Option<u64>> {
        let Known::States(states) = known else { return None };
        let rank = self.rank(&states[0]);
        states.iter().all(|state| self.rank(state) == rank).then_some(rank)
    }

    /// A key on which all states agree is returned once and in its place, or not at all. A value is a state that matches.
    /// `results` are indexes into `keys`, which are in their order.
    pub fn check(&self, keys: &[Known], results: &[(usize, Option<String>)]) -> Result<(), String> {
        let mut expected = Vec::from_iter(keys.iter().zip(0..).filter_map(|(known, key)| Some((self.settled_rank(known)??, key))));
        expected.sort_unstable();
        if self.is_reversed {
            expected.reverse();
        }

        let settled = results.iter().map(|(key, _)| *key).filter(|key| self.settled_rank(&keys[*key]).is_some());
        let is_possible = |(key, value): &(usize, Option<String>)| match (&keys[*key], value) {
            (Known::States(states), Some(value)) => {
                states.iter().any(|state| self.rank(state).is_some() && state.as_ref().is_some_and(|state| state.json() == *value))
            }
            _ => true,
        };
        if settled.eq(expected.iter().map(|(_, key)| *key)) && results.iter().all(is_possible) {
            return Ok(());
        }
        Err(format!("{self:?} has returned {results:?} of {keys:?}"))
    }

    /// A count includes the keys that match in all of their states, and no key that matches in none.
    pub fn check_count(&self, keys: &[Known], count: usize) -> Result<(), String> {
        let ranks = keys.iter().map(|known| self.settled_rank(known));
        let bounds = ranks.clone().flatten().flatten().count()..=ranks.filter(|rank| *rank != Some(None)).count();
        if bounds.contains(&count) { Ok(()) } else { Err(format!("{self:?} has counted {count} of {keys:?}")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_key_in_doubt_may_be_missing_or_out_of_place() {
        let state = |x| Some(Document { x: Some(x), ..Document::default() });
        let keys = [vec![state(2)], vec![state(1), state(1)], vec![state(0)], vec![state(0), state(3)]].map(Known::States);
        let query = Query { conditions: vec![Condition::XAtLeast(1)], order: Order::X, is_reversed: false };
        let is_accepted = |results: &[usize]| query.check(&keys, &Vec::from_iter(results.iter().map(|key| (*key, None)))).is_ok();

        assert!(is_accepted(&[1, 0]) && is_accepted(&[3, 1, 0]));
        assert!([&[0, 1][..], &[1], &[2, 1, 0], &[1, 0, 0]].iter().all(|wrong| !is_accepted(wrong)));
        assert!(query.check(&keys, &[(1, None), (0, None), (3, state(0).map(|stale| stale.json()))]).is_err());
        assert_eq!([1, 2, 3, 4].map(|count| query.check_count(&keys, count).is_ok()), [false, true, true, false]);
    }
}
