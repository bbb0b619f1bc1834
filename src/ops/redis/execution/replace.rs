//! Replaces a key with a whole value, which on the sharded port takes several writes.

use super::database::{Database, Mode};
use super::optimistic::run_on_copy;
use crate::limits::DOCUMENT_BYTES_MAX;
use crate::message::operation::{Action, Conditional, JsonWrite, Operation, Returns};
use crate::message::{Condition, Expiry, Part};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;
use crate::ops::redis::unsupported;
use crate::rdb::Contents;
use crate::serial::KeyChange;
use crate::vclock::sorted::escape_scores;
use crate::vclock::{ExpiresAt, Path};
use bytes::Bytes;

/// A collection within its limits can exceed those of one write, which counts the punctuation and the escapes of its JSON text.
const PART_BYTES_MAX: usize = DOCUMENT_BYTES_MAX * 3 / 8;
/// The most text of a member, besides its name and any string value.
const MEMBER_TEXT_BYTES: usize = 32;

/// Splits members into parts that each fit one write, unless a single member does not.
fn parts<T>(members: Vec<T>, bytes_of: fn(&T) -> usize) -> impl Iterator<Item = Vec<T>> {
    let mut rest = members.into_iter().peekable();
    std::iter::from_fn(move || {
        let mut part = vec![rest.next()?];
        let mut bytes = bytes_of(&part[0]);
        while let Some(member) = rest.next_if(|member| bytes + bytes_of(member) <= PART_BYTES_MAX) {
            bytes += MEMBER_TEXT_BYTES + bytes_of(&member);
            part.push(member);
        }
        Some(part)
    })
}

impl<B: RedisBackend> Database<B> {
    /// Runs the steps of a command on a copy, and undoes its writes if it fails, as a step can at a limit of the sharded port.
    pub(crate) async fn all_or_nothing<T>(&self, steps: impl Future<Output = Result<T, Response>>) -> Result<T, Response> {
        let Mode::Staged(staging) = &self.mode else { return steps.await };
        let savepoint = staging.savepoint();
        steps.await.inspect_err(|_| staging.roll_back(savepoint))
    }

    /// Replaces a key with a value that does not expire. An empty collection deletes it.
    pub(crate) async fn store(&self, key: &Bytes, contents: Contents) -> Result<(), Response> {
        self.restore(key, contents, Expiry::Never, true).await.map(drop)
    }

    /// Returns false if the key exists, and may not be replaced.
    pub(crate) async fn restore(
        &self,
        key: &Bytes,
        contents: Contents,
        expiry: Expiry,
        may_replace: bool,
    ) -> Result<bool, Response> {
        if let Some(mut workspace) = self.workspace() {
            let mut changes = contents.into_changes().map_err(|unsupported| Response::error(unsupported.to_string()))?;
            if !may_replace && workspace.item(key).is_some() {
                return Ok(false);
            }

            let expires_at = expiry.resolve(None, workspace.time_ms());
            if expires_at.has_passed(workspace.time_ms()) {
                changes.clear();
            } else if expires_at != ExpiresAt::NEVER {
                changes.push(KeyChange::Expire(expires_at.unix_ms()));
            }
            workspace.replace(key, changes)?;
            return Ok(true);
        }

        let operations = match contents {
            // It is one write, and may be too large for a copy.
            Contents::String(bytes) => {
                let put = Conditional::new((!may_replace).then_some(Condition::Absent), Action::Put(bytes, expiry), Returns::Flag);
                return Ok(self.run(key, put.into()).await? == Response::Integer(1));
            }
            Contents::List(_) | Contents::Stream(_) => return Err(Response::error(unsupported::SERIAL_ONLY).recommending_serial()),
            _ if contents.is_empty_collection() => Vec::new(),
            Contents::Set(members) => vec![Operation::AddMembers(members.into_iter().collect())],
            Contents::Hash(fields) => {
                let parts = parts(fields, |(name, value)| name.len() + value.len());
                parts.map(|fields| Operation::SetFields(fields.into_iter().collect())).collect()
            }
            Contents::SortedSet(members) => {
                let parts = parts(members, |member| member.name.len());
                parts.map(|members| Operation::SetScores(members.into_iter().map(|it| (it.name, it.score)).collect())).collect()
            }
            Contents::Document(json) => {
                let json = escape_scores(json);
                let write = JsonWrite { path: Path::ROOT, is_element: false, json, may_create: true, may_replace: true };
                vec![Operation::SetJson(Box::new(write))]
            }
        };

        let write = async |copy: &Database<B>| copy.all_or_nothing(copy.recreate(key, &operations, expiry, may_replace)).await;
        if self.is_on_copy() {
            return write(self).await;
        }
        let locked = self.lock_unless_held(key).await;
        Box::pin(run_on_copy(locked.as_deref().unwrap_or(self), key, Part::whole_sample(), write)).await
    }

    async fn recreate(&self, key: &Bytes, creation: &[Operation], expiry: Expiry, may_replace: bool) -> Result<bool, Response> {
        if !may_replace && self.sample(key, &[]).await?.is_some() {
            return Ok(false);
        }

        self.run(key, Operation::Delete).await?;
        for operation in creation {
            self.run(key, operation.clone()).await?;
        }
        if expiry != Expiry::Never {
            self.run(key, Conditional::new([Condition::Present], Action::Expire(expiry), Returns::Flag).into()).await?;
        }
        Ok(true)
    }
}
