//! Combines the commands of one listener that wait for the same locks.
//!
//! A lock is held for at least one sync, which would limit a hot key to a few thousand commands a second. So the first command to
//! wait leads a group, which later commands of its kind join until the locks are granted. The leader then runs them all as one
//! write. They are all in progress at that time, so any order among them is valid.

use super::database::Database;
use crate::abandonment::{Requester, SharedRequester};
use crate::broken::{mutant, unless_mutant};
use crate::limits::RESP_COMBINED_BYTES_MAX;
use crate::message::lock::LockMode;
use crate::message::operation::Operation;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::response::Response;
use bytes::Bytes;
use smallvec::SmallVec;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};

/// A command, or a block of them, that can run as one with others.
pub(crate) trait Job: Clone {
    /// Why a job has failed. An error that a whole group shares reaches each job as a `Response`.
    type Error: From<Response> + Into<Response>;

    /// For how long a group may compute without losing its turn (milliseconds).
    const WORK_MS_MAX: u32 = 0;

    /// True if the two can be in one group.
    fn combines_with(&self, other: &Self) -> bool;

    /// The job's share of [`RESP_COMBINED_BYTES_MAX`].
    fn bytes(&self) -> usize;

    /// Runs at least one job as one write, and returns a reply for each.
    async fn run_all(db: &Database<impl RedisBackend>, keys: &[Bytes], jobs: &[Self]) -> Result<Vec<Response>, Self::Error>;
}

/// A removal that runs as a block, because it names more members than fit a transaction.
#[derive(Clone)]
pub(super) struct LargeRemoval(pub Operation);

/// The groups that still accept members, by a hash of their keys and kind.
pub(crate) struct Groups<J>(RefCell<BTreeMap<u64, Rc<Group<J>>>>);

struct Group<J> {
    keys: SmallVec<Bytes, 1>,
    /// The leader's job is first.
    jobs: RefCell<Vec<J>>,
    /// The clients that wait for the followers' jobs.
    requesters: RefCell<Vec<SharedRequester>>,
    bytes: Cell<usize>,
    /// The replies to the jobs; none if each is to run alone.
    replies: RefCell<Vec<Response>>,
    followers: RefCell<Vec<Waker>>,
    is_done: Cell<bool>,
}

/// Ends a group when dropped, so that the followers wake even if the leader's command is cancelled.
struct Leader<'a, J> {
    groups: &'a Groups<J>,
    hash: u64,
    group: Rc<Group<J>>,
}

/// The reply to a job.
pub(crate) struct Combined<J: Job> {
    pub result: Result<Response, J::Error>,
    /// True if the job led a group that no other job joined.
    pub was_alone: bool,
}

impl<J> Default for Groups<J> {
    fn default() -> Groups<J> {
        Groups(RefCell::default())
    }
}

impl<J: Job> Groups<J> {
    #[inline]
    pub(super) fn contains(&self, hash: u64) -> bool {
        self.0.borrow().contains_key(&hash)
    }

    /// Runs a job under the exclusive locks of its keys. `hash` must be the same for the jobs that it may be combined with.
    pub(crate) async fn run(&self, db: &Database<impl RedisBackend>, hash: u64, keys: &[Bytes], job: J) -> Combined<J> {
        let reply = match self.join(hash, keys, &job) {
            Some((group, index)) => {
                group.requesters.borrow_mut().extend(db.backend.requester());
                group.reply(index).await
            }
            None => {
                let group = Rc::new(Group::new(keys, job.clone()));
                self.0.borrow_mut().insert(hash, group.clone());
                if let Some(result) = (Leader { groups: self, hash, group: group.clone() }).run(db).await {
                    return Combined { result, was_alone: true };
                }
                group.reply(0).await
            }
        };

        let result = match reply {
            Some(error @ Response::Error(_)) => Err(error.into()),
            Some(reply) => Ok(reply),
            None => run_alone(&*db.lock_for_work(keys.iter().cloned(), LockMode::Exclusive, J::WORK_MS_MAX).await, keys, job).await,
        };
        Combined { result, was_alone: false }
    }

    /// Adds a job to an open group, and returns its index there.
    fn join(&self, hash: u64, keys: &[Bytes], job: &J) -> Option<(Rc<Group<J>>, usize)> {
        let group = self.0.borrow().get(&hash).cloned()?;
        let mut jobs = group.jobs.borrow_mut();
        let bytes = group.bytes.get() + job.bytes();
        if group.keys[..] != *keys || !jobs[0].combines_with(job) || bytes > RESP_COMBINED_BYTES_MAX {
            return None;
        }

        group.bytes.set(bytes);
        jobs.push(job.clone());
        Some((group.clone(), jobs.len() - 1))
    }
}

async fn run_alone<J: Job>(db: &Database<impl RedisBackend>, keys: &[Bytes], job: J) -> Result<Response, J::Error> {
    match J::run_all(db, keys, &[job]).await?.swap_remove(0) {
        error @ Response::Error(_) => Err(error.into()),
        reply => Ok(reply),
    }
}

impl<J: Job> Group<J> {
    fn new(keys: &[Bytes], job: J) -> Group<J> {
        Group {
            keys: keys.into(),
            bytes: Cell::new(job.bytes()),
            jobs: RefCell::new(vec![job]),
            requesters: RefCell::default(),
            replies: RefCell::default(),
            followers: RefCell::default(),
            is_done: Cell::new(false),
        }
    }

    async fn reply(&self, index: usize) -> Option<Response> {
        let mut slot = None;
        poll_fn(|context| {
            if self.is_done.get() {
                return Poll::Ready(self.replies.borrow_mut().get_mut(index).map(|reply| std::mem::replace(reply, Response::Null)));
            }

            let mut followers = self.followers.borrow_mut();
            let slot = *slot.get_or_insert_with(|| {
                followers.push(context.waker().clone());
                followers.len() - 1
            });
            followers[slot].clone_from(context.waker());
            Poll::Pending
        })
        .await
    }
}

impl<J: Job> Leader<'_, J> {
    /// Returns the leader's result if it had no follower. Otherwise leaves the replies in the group.
    async fn run(self, db: &Database<impl RedisBackend>) -> Option<Result<Response, J::Error>> {
        let Group { keys, jobs, requesters, replies, .. } = &*self.group;
        let mut locked = db.lock_for_work(keys.iter().cloned(), LockMode::Exclusive, J::WORK_MS_MAX).await;
        self.close();

        let mut jobs = jobs.take();
        if jobs.len() == 1 {
            return Some(run_alone(&locked, keys, jobs.remove(0)).await);
        }

        locked.count_commands(jobs.len());
        // The followers get these replies if the leader is dropped during the write.
        replies.replace(vec![ErrorCode::Unknown.reply("the command was interrupted, and may or may not apply"); jobs.len()]);

        let mut requesters = requesters.take();
        mutant!(GroupIgnoresFollowers, requesters.clear());
        requesters.extend(db.backend.requester());
        let requesters = Arc::new(requesters);

        let result = db.backend.on_behalf_of(requesters.clone(), J::run_all(&locked, keys, &jobs)).await;
        let all = match result.map_err(Into::<Response>::into) {
            Ok(all) => all,
            // The other clients still wait, so their jobs run alone.
            Err(error) if error.is_unavailable() && requesters.has_given_up() => Vec::new(),
            Err(error) if is_common(&error) => vec![error; jobs.len()],
            Err(_) => Vec::new(),
        };
        replies.replace(unless_mutant!(CombinedRepliesEqual, all, all.iter().map(|_| all[0].clone()).collect()));
        None
    }
}

impl<J> Leader<'_, J> {
    /// Stops accepting members. If the group was full, a newer group may have replaced it, which must stay open.
    fn close(&self) {
        let mut groups = self.groups.0.borrow_mut();
        if groups.get(&self.hash).is_some_and(|open| Rc::ptr_eq(open, &self.group)) {
            groups.remove(&self.hash);
        }
    }
}

impl<J> Drop for Leader<'_, J> {
    fn drop(&mut self) {
        self.close();
        self.group.is_done.set(true);
        for follower in self.group.followers.take() {
            follower.wake();
        }
    }
}

/// True for an error of a combined write that each of its commands would have had. Any other error means that nothing was written,
/// and may be due to one command, their total size or the leader's rights.
fn is_common(error: &Response) -> bool {
    matches!(error.error_code(), Some(ErrorCode::Unknown | ErrorCode::Unavailable | ErrorCode::Retry | ErrorCode::WrongType))
}
