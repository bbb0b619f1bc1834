//! Reads of one key.

use super::{Backend, invalid, unexpected, unexpected_reply};
use crate::message::{
    Explained, Failure, FailureKind, Found, KeyStep, Manifest, Missing, Part, PlainRead, Quorum, Reply, Request,
    TransactionRequest, Why,
};
use bytes::Bytes;

/// A read of one key. The default is a majority read of the whole value.
#[derive(Clone, Debug, Default)]
pub struct Read {
    pub(crate) key: Bytes,
    pub(crate) part: Part,
    pub(crate) r: Quorum,
    pub(crate) consistency: Consistency,
    /// A signed context that the result must reflect; empty for none.
    pub(crate) session: Bytes,
    pub(crate) last_writer_wins: bool,
    /// 0 for the default.
    pub(crate) deadline_ms: u32,
    pub(crate) wants_context: bool,
}

/// The guarantee of a read, weakest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) enum Consistency {
    /// Fallback nodes may complete the quorum, and the value may then be stale.
    #[default]
    Sloppy,
    /// Fails unless R owners respond.
    Strict,
    /// Ordered with the key's conditional writes. It takes no quorum or session, and a missing value has no context.
    Linearizable,
}

/// The result of a successful read.
#[derive(Clone, PartialEq, Debug)]
pub enum Lookup {
    /// The key or path has a value.
    Found(Found),
    /// The key or path does not exist, according to R complete owners (owners with no unrepaired data loss).
    Missing(Missing),
}

impl Read {
    pub fn of(key: Bytes) -> Read {
        Read { key, ..Read::default() }
    }

    /// Sets a quorum that a user has chosen. A read from all replicas is strict.
    pub(crate) fn set_quorum(&mut self, r: Quorum) {
        self.r = r;
        if r == Quorum::All {
            self.require(Consistency::Strict);
        }
    }

    /// Raises the guarantee, unless it is stronger already.
    pub(crate) fn require(&mut self, consistency: Consistency) {
        self.consistency = self.consistency.max(consistency);
    }

    pub async fn send(&self, backend: &impl Backend) -> Result<Lookup, Failure> {
        let lookup = match self.consistency {
            // Boxed, so that it does not enlarge the future of every plain read.
            Consistency::Linearizable => Box::pin(self.transact(backend)).await?,
            _ => Lookup::of(backend.call(self.clone().into_request()).await)?,
        };

        if let Lookup::Found(found) = &lookup
            && self.consistency == Consistency::Strict
        {
            found.require_owners()?;
        }
        Ok(lookup)
    }

    /// A strict read or, if that fails, one from a single replica, for a check before a write that needs no majority. The flag is
    /// true in the second case, in which the result may be stale and has a context.
    pub(crate) async fn send_or_stale(self, backend: &impl Backend) -> Result<(Lookup, bool), Failure> {
        let strict = Read { consistency: Consistency::Strict, ..self.clone() };
        if let Ok(lookup) = strict.send(backend).await {
            return Ok((lookup, false));
        }

        let stale = Read { r: Quorum::Exactly(1), wants_context: true, ..self };
        Ok((stale.send(backend).await?, true))
    }

    /// The plain request for this read.
    #[inline]
    pub(crate) fn into_request(self) -> Request {
        let Read { key, part, r, session, last_writer_wins, deadline_ms, wants_context, .. } = self;
        Request::Read(PlainRead { key, part, r, session, last_writer_wins, deadline_ms, wants_context })
    }

    async fn transact(&self, backend: &impl Backend) -> Result<Lookup, Failure> {
        if self.r != Quorum::Default || !self.session.is_empty() {
            return Err(invalid("a linearizable read takes no quorum or session"));
        }

        let step = KeyStep { last_writer_wins: self.last_writer_wins, ..KeyStep::new(self.key.clone()).at(self.part.clone()) };
        let mut outcome = backend
            .transact(TransactionRequest { deadline_ms: self.deadline_ms, ..TransactionRequest::new([step.returning_value()]) })
            .await?;

        let found = outcome.results.pop().ok_or_else(unexpected_reply)?.previous;
        Ok(found.map_or(Lookup::Missing(Missing { context: Bytes::new(), answered: 0 }), Lookup::Found))
    }
}

impl Lookup {
    #[inline]
    pub(crate) fn of(reply: Reply) -> Result<Lookup, Failure> {
        match reply {
            Reply::Found(found) => Ok(Lookup::Found(found)),
            Reply::Missing(missing) => Ok(Lookup::Missing(missing)),
            other => Err(unexpected(other)),
        }
    }

    /// Fails on a large object, for a caller that would mistake its manifest for the value.
    pub(crate) fn without_objects(self) -> Result<Lookup, Failure> {
        if let Lookup::Found(found) = &self {
            check_no_object(found)?;
        }
        Ok(self)
    }

    pub(crate) fn context(&self) -> &Bytes {
        let (Lookup::Found(Found { context, .. }) | Lookup::Missing(Missing { context, .. })) = self;
        context
    }

    #[inline]
    pub(crate) fn into_found(self) -> Option<Found> {
        if let Lookup::Found(found) = self { Some(found) } else { None }
    }
}

/// Asks every live peer for its versions of a path, and explains the result of reading it.
pub(crate) async fn explain(backend: &impl Backend, key: Bytes, path: String, deadline_ms: u32) -> Result<Box<Explained>, Failure> {
    match backend.call(Request::Why(Why { key, path, deadline_ms })).await {
        Reply::Explained(explained) => Ok(explained),
        other => Err(unexpected(other)),
    }
}

/// Fails if the value or one of its siblings is a large object.
pub(crate) fn check_no_object(found: &Found) -> Result<(), Failure> {
    let Some(Manifest { length, .. }) = found.manifests().next() else { return Ok(()) };

    let (subject, method) = if found.conflicts.is_empty() { ("the value", "") } else { ("a sibling", ".siblings()") };
    let message =
        format!("{subject} is a large object of {length} bytes; read it with `Db::get_stream(key){method}` or `henge get`");
    Err(Failure::new(FailureKind::TooLarge, message))
}
