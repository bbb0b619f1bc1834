//! The sequential specification of one S3 key: a register with conditions, and the multipart uploads to it.

use std::collections::BTreeSet;

/// The value that one write stored.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Version {
    /// Writes of the same bytes have the same ETag.
    pub etag: String,
    /// Unique to a write or multipart upload. It is stored in a header.
    pub stamp: u64,
}

/// The condition of a write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Condition {
    /// None.
    Always,
    /// `If-None-Match: *`
    Absent,
    /// `If-Match: *`
    Present,
    /// `If-Match` with this ETag.
    ETag(String),
    /// The version with this stamp is current, as a copy onto itself requires.
    Stamp(u64),
}

/// A request for one key.
#[derive(Clone, Debug)]
pub enum Request {
    /// A linearizable read.
    Get,
    /// The key's entry in a listing, which is only a regular read.
    List,
    /// A PUT or copy.
    Put(Condition, Version),
    /// A DELETE.
    Delete(Condition),
    /// The completion of the upload with this version's stamp. A repetition succeeds without effect while its object is current.
    Complete(Condition, Version),
    /// The abort of the upload with this stamp.
    Abort(u64),
}

/// A definite answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The result of [`Request::Get`].
    Read(Option<Version>),
    /// The ETag that a listing showed.
    Listed(Option<String>),
    /// A write succeeded.
    Applied,
    /// A write found its condition false.
    ConditionFailed,
    /// The request failed otherwise, and must never take effect.
    Refused,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct State {
    current: Option<Version>,
    /// The uploads that were completed or aborted.
    ended: BTreeSet<u64>,
}

impl Request {
    /// The contents of the key after this request, if it writes or deletes the key.
    pub(super) fn written(&self) -> Option<Option<&Version>> {
        match self {
            Request::Put(_, version) | Request::Complete(_, version) => Some(Some(version)),
            Request::Delete(_) => Some(None),
            Request::Get | Request::List | Request::Abort(_) => None,
        }
    }

    fn condition(&self) -> &Condition {
        match self {
            Request::Put(condition, _) | Request::Delete(condition) | Request::Complete(condition, _) => condition,
            Request::Get | Request::List | Request::Abort(_) => &Condition::Always,
        }
    }
}

impl State {
    /// The next state; `None` if the request cannot have this outcome here.
    pub(super) fn after(&self, request: &Request, outcome: &Outcome) -> Option<State> {
        let unchanged_if = |is_possible: bool| is_possible.then(|| self.clone());
        match (request, outcome) {
            (_, Outcome::Read(version)) => unchanged_if(self.current == *version),
            (_, Outcome::ConditionFailed) => unchanged_if(!self.satisfies(request.condition())),
            (Request::Complete(_, version), Outcome::Applied) if self.current.as_ref() == Some(version) => Some(self.clone()),
            (_, Outcome::Applied) => self.after_effect(request),
            (_, Outcome::Listed(_) | Outcome::Refused) => Some(self.clone()),
        }
    }

    /// The state after a request has taken effect; `None` if it cannot.
    pub(super) fn after_effect(&self, request: &Request) -> Option<State> {
        let mut next = self.clone();
        if let Request::Complete(_, Version { stamp, .. }) | Request::Abort(stamp) = request
            && !next.ended.insert(*stamp)
        {
            return None;
        }
        if let Some(version) = request.written() {
            next.current = version.cloned();
        }
        self.satisfies(request.condition()).then_some(next)
    }

    fn satisfies(&self, condition: &Condition) -> bool {
        match condition {
            Condition::Always => true,
            Condition::Absent => self.current.is_none(),
            Condition::Present => self.current.is_some(),
            Condition::ETag(etag) => self.current.as_ref().is_some_and(|version| version.etag == *etag),
            Condition::Stamp(stamp) => self.current.as_ref().is_some_and(|version| version.stamp == *stamp),
        }
    }
}
