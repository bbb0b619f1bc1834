//! What the collector has last found in each group of a partition.

use crate::message::ObjectId;
use crate::message::key_group::KeyGroup;
use crate::object::ObjectUsage;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    Uploading,
    /// Published, with nothing to delete.
    Stored,
    /// A step has failed, or the replica's record and manifest disagree.
    Unsure,
    Retired,
    Gone,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Finding {
    pub state: State,
    /// The size of the chunks.
    pub bytes: u64,
}

impl Finding {
    pub const GONE: Finding = Finding { state: State::Gone, bytes: 0 };
}

#[derive(Default, Debug)]
pub(super) struct Ledger {
    findings: BTreeMap<KeyGroup, Finding>,
    /// The groups that the next pass examines. A lease ends without a write, so all stay here until they are stored or gone.
    pub due: BTreeSet<KeyGroup>,
    usage: ObjectUsage,
}

impl Ledger {
    /// Returns the group's previous state.
    pub fn record(&mut self, group: KeyGroup, finding: Finding) -> Option<State> {
        if matches!(finding.state, State::Stored | State::Gone) {
            self.due.remove(&group);
        } else {
            self.due.insert(group);
        }

        self.count(group, finding, u64::wrapping_add);
        let previous =
            if finding.state == State::Gone { self.findings.remove(&group) } else { self.findings.insert(group, finding) }?;
        self.count(group, previous, u64::wrapping_sub);
        Some(previous.state)
    }

    pub fn make_due(&mut self, id: ObjectId) {
        self.due.extend(self.findings.range(KeyGroup::all_of(id)).map(|(group, _)| *group));
    }

    pub fn add_usage_to(&self, total: &mut ObjectUsage) {
        total.objects += self.usage.objects;
        total.stored_bytes += self.usage.stored_bytes;
        total.uploading_bytes += self.usage.uploading_bytes;
        total.pending_bytes += self.usage.pending_bytes;
    }

    fn count(&mut self, group: KeyGroup, finding: Finding, apply: fn(u64, u64) -> u64) {
        let is_object = finding.state == State::Stored && group == group.id().home();
        self.usage.objects = apply(self.usage.objects, is_object.into());

        let bytes = match finding.state {
            State::Uploading => &mut self.usage.uploading_bytes,
            State::Stored | State::Unsure => &mut self.usage.stored_bytes,
            State::Retired | State::Gone => &mut self.usage.pending_bytes,
        };
        *bytes = apply(*bytes, finding.bytes);
    }
}
