//! Writes of one key, and the choice between a plain write and a transaction.

use super::increment::Increment;
use super::{Backend, Consistency, Part, Read, invalid, unexpected, unexpected_reply};
use crate::message::operation::Edit;
use crate::message::{
    Change, Condition, ETag, Expiry, Failure, Found, KeyRead, KeyStep, PlainWrite, Quorum, Receipt, Reply, Request, StepWrite,
    TTL_ABSOLUTE, TransactionOutcome, TransactionRequest, WriteExpiry,
};
use bytes::Bytes;

/// A write of one key.
#[derive(Clone, Debug)]
pub struct Write {
    pub key: Bytes,
    pub change: Change,
    pub options: WriteOptions,
}

/// The default is an unconditional write to a majority that supersedes the stored versions.
#[derive(Clone, Debug)]
pub struct WriteOptions {
    /// When the written values expire. By default a whole value never does, and a part expires with its key.
    pub expiry: Option<Expiry>,
    pub guard: Guard,
    /// The signed context whose versions are superseded; empty for all. Of guarded writes, only a put uses it.
    pub context: Bytes,
    /// Ignored by a guarded write, which needs a majority of the owners.
    pub w: Quorum,
    /// Only owners count towards W.
    pub strict: bool,
    /// 0 for the default.
    pub deadline_ms: u32,
    /// Whether the receipt of a plain put has a context. Other receipts always do.
    pub wants_context: bool,
}

/// The tests and reads that a write performs atomically with its change. The default has none.
#[derive(Clone, Debug, Default)]
pub struct Guard {
    pub(crate) scope: Scope,
    pub(crate) conditions: Vec<Condition>,
    pub(crate) wants_value: bool,
    /// Whether that value's conflicts are resolved by last-writer-wins.
    pub(crate) last_writer_wins: bool,
}

/// The part of a key that a guard tests, and whose tags and previous value it reports.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) enum Scope {
    /// The whole key, except that a lone [`Condition::Absent`] tests the path of the change.
    #[default]
    Key,
    /// A dotted path.
    Path(String),
}

/// The reply to a write.
#[derive(Debug)]
pub enum Written {
    /// A plain write reached its quorum.
    Plain(Receipt),
    /// A plain [`Change::Expire`] found no key.
    Missing,
    /// A transaction was evaluated. Its first result is that of the guard, and its last that of the change.
    Transacted(TransactionOutcome),
}

/// The outcome of a plain or guarded write. Tags are those at the guard's path; a plain write reports none.
#[derive(Debug)]
pub enum Verdict {
    Applied {
        /// Absent if the change was not needed, or the reply to the publication of an object was lost.
        receipt: Option<Box<Receipt>>,
        previous_etag: Option<ETag>,
        etag: Option<ETag>,
        /// 0 unless a transaction wrote.
        fencing_token: u64,
    },
    /// The condition with this index was false. Nothing was written.
    ConditionFailed { index: usize, current: Option<ETag> },
}

impl Default for WriteOptions {
    #[inline]
    fn default() -> WriteOptions {
        WriteOptions {
            expiry: None,
            guard: Guard::default(),
            context: Bytes::new(),
            w: Quorum::Default,
            strict: false,
            deadline_ms: 0,
            wants_context: false,
        }
    }
}

impl Guard {
    /// A guard on the whole key.
    pub fn of(conditions: impl IntoIterator<Item = Condition>) -> Guard {
        Guard { conditions: conditions.into_iter().collect(), ..Guard::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.conditions.is_empty() && !self.wants_value
    }

    /// The step of a transaction that runs the guard.
    pub(crate) fn into_step(self, key: Bytes) -> KeyStep {
        let Guard { scope, conditions, wants_value, last_writer_wins } = self;
        let part = if let Scope::Path(path) = scope { Part::Path(path) } else { Part::Whole };
        KeyStep { part, conditions, wants_value, last_writer_wins, ..KeyStep::new(key) }
    }
}

impl Write {
    /// Uses a plain write if one can express this, since that needs no majority of owners. Otherwise runs a transaction.
    pub async fn send(self, backend: &impl Backend) -> Result<Written, Failure> {
        // The rare branches are boxed, so that they do not enlarge the future of every plain write.
        if !self.is_plain() {
            return Ok(Written::Transacted(Box::pin(backend.transact(self.into_transaction()?)).await?));
        }

        let expiry = match self.options.expiry {
            Some(Expiry::Keep) => Box::pin(self.read_expiry(backend)).await?,
            _ => self.plain_expiry(),
        };
        match self.change {
            Change::Increment { path, amount } => {
                let Write { key, options, .. } = self;
                Box::pin(Increment { key, path, amount, expiry, options }.send(backend)).await
            }
            _ => Written::of(backend.call(self.with_expiry(expiry)).await),
        }
    }

    /// Sends a put that revises what a read has found: its fields keep their expiries, and unchanged counters
    /// and sets stay what they are. Requires: the write has the context of that read, and no guard.
    pub(crate) async fn revise(self, found: &Found, backend: &impl Backend) -> Result<Written, Failure> {
        // That read has given the expiry of the first field to end, and new fields need that of the last.
        let mut expires_at = found.expires_at();
        if !expires_at.is_never() {
            let summary = Read { r: self.options.w, ..self.summary_read() }.send(backend).await?.into_found();
            expires_at = summary.map_or(expires_at, |summary| summary.expires_at());
        }

        let expiry = WriteExpiry::AsRead(KeyRead { expires_at: Some(expires_at), is_majority: false });
        Written::of(backend.call(self.with_expiry(expiry)).await)
    }

    /// Reads the expiry that the write is to keep, from a majority of owners. A transaction would ignore W, and a patch's context.
    async fn read_expiry(&self, backend: &impl Backend) -> Result<WriteExpiry, Failure> {
        // A stale replica may have an expiry that has been extended since.
        let read = Read { consistency: Consistency::Strict, ..self.summary_read() };
        let expires_at = read.send(backend).await?.into_found().map(|found| found.expires_at());
        Ok(WriteExpiry::AsRead(KeyRead { expires_at, is_majority: true }))
    }

    fn summary_read(&self) -> Read {
        Read { part: Part::SUMMARY, last_writer_wins: true, deadline_ms: self.options.deadline_ms, ..Read::of(self.key.clone()) }
    }

    #[inline]
    fn plain_expiry(&self) -> WriteExpiry {
        WriteExpiry::of(&self.change, self.options.expiry.unwrap_or(self.change.default_expiry()))
    }

    fn is_plain(&self) -> bool {
        let has_plain_expiry = match self.options.expiry {
            None | Some(Expiry::Never) => true,
            Some(Expiry::After(_) | Expiry::Keep) if self.change == Change::Expire => false,
            Some(Expiry::After(ms) | Expiry::At(ms)) => (1..TTL_ABSOLUTE).contains(&ms),
            Some(Expiry::Keep) => true,
        };
        has_plain_expiry && self.options.guard.is_empty()
    }

    /// Requires: a plain request can express the write without a read.
    #[inline]
    pub(crate) fn into_request(self) -> Request {
        debug_assert!(self.is_plain() && self.options.expiry != Some(Expiry::Keep));
        let expiry = self.plain_expiry();
        self.with_expiry(expiry)
    }

    #[inline]
    fn with_expiry(self, expiry: WriteExpiry) -> Request {
        let Write { key, change, options: WriteOptions { context, w, strict, deadline_ms, wants_context, .. } } = self;
        let wants_context = wants_context || !matches!(change, Change::Put(_));

        // A client that can retry adds its own token.
        let retry = None;
        let write = PlainWrite::new(key, change, expiry);
        Request::Write(PlainWrite { context, w, strict, deadline_ms, retry, wants_context, ..write })
    }

    fn into_transaction(self) -> Result<TransactionRequest, Failure> {
        let Write { key, change, options: WriteOptions { expiry, guard, context, deadline_ms, .. } } = self;
        let expiry = expiry.unwrap_or(change.default_expiry());
        let tests_change = guard.scope == Scope::Key && guard.conditions == [Condition::Absent];
        let tested_path = match &change {
            Change::Set { path, .. } | Change::Delete { path } if tests_change && !path.is_empty() => Some(path.clone()),
            _ => None,
        };

        let write = match change {
            Change::Increment { .. } | Change::Elements { .. } => {
                return Err(invalid("updates of counters and sets cannot be conditional"));
            }
            Change::Put(body) if !context.is_empty() => StepWrite::PutWithContext(body, expiry, context),
            Change::Delete { .. } => Edit { change, expiry: Expiry::Never }.into(),
            change => Edit { change, expiry }.into(),
        };

        let guard = guard.into_step(key.clone());
        let steps = match tested_path {
            // The first and last steps report the tags of the whole key, while the guard tests only the path.
            Some(path) => vec![KeyStep::new(key.clone()), guard.at(Part::Path(path)), KeyStep::new(key).then(write)],
            None => vec![guard.then(write)],
        };
        Ok(TransactionRequest { deadline_ms, ..TransactionRequest::new(steps) })
    }
}

impl Written {
    #[inline]
    pub(super) fn of(reply: Reply) -> Result<Written, Failure> {
        match reply {
            Reply::Written(receipt) => Ok(Written::Plain(receipt)),
            Reply::Missing(_) => Ok(Written::Missing),
            other => Err(unexpected(other)),
        }
    }

    /// The new value, if an increment has added to a plain integer.
    pub(crate) fn sum(&self) -> Option<i64> {
        if let Written::Transacted(outcome) = self { outcome.results.first()?.number } else { None }
    }

    /// The receipt of a write that has no guard, and is not a [`Change::Expire`].
    #[inline]
    pub(crate) fn into_receipt(self) -> Result<Receipt, Failure> {
        let receipt = match self {
            Written::Plain(receipt) => Some(receipt),
            Written::Missing => None,
            Written::Transacted(mut outcome) => outcome.results.pop().and_then(|result| result.receipt),
        };
        receipt.ok_or_else(unexpected_reply)
    }

    pub(crate) fn into_verdict(self) -> Result<Verdict, Failure> {
        let plain = |receipt| Verdict::Applied { receipt, previous_etag: None, etag: None, fencing_token: 0 };
        match self {
            Written::Plain(receipt) => Ok(plain(Some(Box::new(receipt)))),
            Written::Missing => Ok(plain(None)),
            Written::Transacted(outcome) => Verdict::of(outcome),
        }
    }
}

impl Verdict {
    /// Interprets a guarded write, or the publication of an object.
    pub(crate) fn of(outcome: TransactionOutcome) -> Result<Verdict, Failure> {
        let TransactionOutcome { mut results, failed_condition, fencing_token, .. } = outcome;
        let previous_etag = results.first().and_then(|guard| guard.previous_etag);
        let last = results.pop().ok_or_else(unexpected_reply)?;

        Ok(match failed_condition {
            Some(index) => Verdict::ConditionFailed { index: index as usize, current: previous_etag },
            None => Verdict::Applied { receipt: last.receipt.map(Box::new), previous_etag, etag: last.etag, fencing_token },
        })
    }
}
