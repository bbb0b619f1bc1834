//! The writes to the members of a set or the fields of a hash, and their checker. Each member has one writer.

use super::lines;
use super::outcome::{Call, Outcome};
use std::collections::BTreeMap;

/// Values by member. Those of a set are empty.
pub(super) type Contents = BTreeMap<String, String>;

#[derive(Clone, Debug)]
pub(super) struct Write {
    pub member: String,
    /// `None` for a removal.
    pub value: Option<String>,
    pub call: Call,
}

#[derive(Default)]
pub(super) struct History {
    /// The writes of each member are in the order of their sending.
    pub writes: Vec<Write>,
}

impl History {
    /// Each member must end as its last acknowledged write left it, or as any unknown one did, since that may apply late.
    pub fn check(&self, initial: &Contents, last: &Contents) -> Vec<String> {
        let mut writes: BTreeMap<&String, Vec<&Write>> =
            initial.keys().chain(last.keys()).map(|member| (member, Vec::new())).collect();
        for write in &self.writes {
            writes.entry(&write.member).or_default().push(write);
        }
        let mut violations = Vec::new();
        for (member, writes) in writes {
            let is_definite = |write: &&&Write| write.call.is_acknowledged();
            let is_possible = |write: &&&Write| write.call.outcome == Outcome::Unknown;
            let expected = writes.iter().rfind(is_definite).map_or(initial.get(member), |write| write.value.as_ref());
            let found = last.get(member);
            if found == expected || writes.iter().filter(is_possible).any(|write| write.value.as_ref() == found) {
                continue;
            }
            let problem = match (expected, found) {
                (_, None) => "LOST",
                (None, _) if initial.contains_key(member) => "revived",
                _ => "wrong or refused write of",
            };
            violations.push(format!("{problem} {member}: found {found:?} after {writes:?}"));
        }
        violations
    }

    pub fn to_text(&self) -> String {
        lines(&self.writes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Outcome::{Acknowledged, NotDone, Unknown};

    fn violations(last: &[(&str, &str)]) -> String {
        let write = |member: &str, value: Option<&str>, outcome| Write {
            member: member.into(),
            value: value.map(String::from),
            call: Call::at(0, outcome),
        };
        let writes = vec![
            write("removed", None, Acknowledged),
            write("added", Some("1"), Acknowledged),
            write("added", Some("2"), Unknown),
            write("added", Some("3"), Acknowledged),
            write("refused", Some("4"), NotDone),
        ];
        let contents =
            |pairs: &[(&str, &str)]| pairs.iter().map(|(member, value)| (member.to_string(), value.to_string())).collect();
        History { writes }.check(&contents(&[("kept", "0"), ("removed", "0")]), &contents(last)).join("\n")
    }

    #[test]
    fn a_member_ends_with_its_last_acknowledged_write_or_an_unknown_one() {
        assert_eq!(violations(&[("kept", "0"), ("added", "3")]), "");
        assert_eq!(violations(&[("kept", "0"), ("added", "2")]), "");
    }

    #[test]
    fn falsified_members_are_found() {
        assert!(violations(&[("added", "3")]).starts_with("LOST kept"));
        assert!(violations(&[("kept", "0")]).starts_with("LOST added"));
        assert!(violations(&[("kept", "0"), ("added", "1")]).contains("write of added"));
        for (member, expected) in [("removed", "revived removed"), ("refused", "write of refused"), ("other", "write of other")] {
            assert!(violations(&[("kept", "0"), ("added", "3"), (member, "4")]).contains(expected), "{member}");
        }
    }
}
