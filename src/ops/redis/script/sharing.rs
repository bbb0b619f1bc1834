//! Makes the script caches of the peers act as one: a miss asks the other peers, and a flush reaches them.
//!
//! A flush starts a new *epoch* of the cache. Every question and answer carries its sender's epoch, and a peer that learns of a
//! later one empties its cache. So a peer that has missed a flush cannot pass a flushed script to one that knows of the flush.

use super::cache::{Script, is_digest};
use crate::broken::unless_mutant;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::inquiry::message::{Answer, Question};
use crate::ops::redis::response::{CommandFuture, CommandResult};
use crate::ops::redis::script::Engine;
use crate::ops::redis::table::command::{Command, Handler};
use crate::ops::redis::table::property::Flag;
use crate::ops::{Backend, Runtime};
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The most scripts that one command or block asks for.
const DIGESTS_MAX: usize = 256;
/// An answer takes no further script once it has this many bytes.
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// The least time between a connection's inquiries for a script that no peer has. A miss cannot simply be remembered, because
/// the client may load the script at another peer and come back at once.
const REPEAT_INTERVAL: Duration = Duration::from_millis(50);

/// One connection's use of the other peers' caches.
#[derive(Default)]
pub(in crate::ops::redis) struct Sharing {
    /// Each pending command that fetches or flushes scripts holds a clone.
    pending: Rc<()>,
    last_miss: Rc<RefCell<Miss>>,
}

/// The scripts that an inquiry has not found.
#[derive(Default)]
struct Miss {
    digests: BTreeSet<Bytes>,
    asked_at: Duration,
}

/// The inquiries that one command or block may need.
pub(in crate::ops::redis) struct Detour {
    engine: Rc<Engine>,
    digests: BTreeSet<Bytes>,
    flushes: bool,
    last_miss: Rc<RefCell<Miss>>,
    pending: Option<Rc<()>>,
}

impl Sharing {
    /// Returns `None` in the usual case, in which these commands can use the local cache at once.
    pub fn detour<'a, B: RedisBackend>(
        &self,
        engine: &Rc<Engine>,
        commands: impl Iterator<Item = (&'a Command<B>, &'a [Bytes])> + Clone,
    ) -> Option<Detour> {
        let scripting = commands.filter(|(command, _)| matches!(command.handler, Handler::Script) && !command.has(Flag::Function));
        let digests = scripting.clone().flat_map(|(command, args)| named_digests(command, args));
        let flushes = scripting.clone().any(|(command, args)| is_subcommand(command, args, b"flush"));
        let needs_peers = flushes || digests.clone().any(|digest| is_missing(engine, digest));

        // A command that used the cache at once would overtake an earlier one that waits for the peers.
        let must_keep_order = Rc::strong_count(&self.pending) > 1 && scripting.count() > 0;
        if !needs_peers && !must_keep_order {
            return None;
        }

        Some(Detour {
            engine: engine.clone(),
            digests: digests.filter(|digest| is_digest(digest)).map(|digest| Bytes::from(digest.to_ascii_lowercase())).collect(),
            flushes,
            last_miss: self.last_miss.clone(),
            pending: needs_peers.then(|| self.pending.clone()),
        })
    }
}

impl Detour {
    /// Fetches missing scripts before `run`, and passes a flush on after it. The result must be queued as a barrier.
    pub fn around<B: RedisBackend>(self, db: Rc<Database<B>>, run: impl Future<Output = CommandResult> + 'static) -> CommandFuture {
        let arrived_at = db.runtime().monotonic();
        Box::pin(async move {
            self.fetch_missing(&*db.backend, arrived_at).await;

            let epoch = self.engine.scripts().epoch();
            let result = run.await;
            if self.flushes && self.engine.scripts().epoch() > epoch {
                exchange_epochs(&self.engine, &*db.backend).await;
            }

            drop(self.pending);
            result
        })
    }

    async fn fetch_missing(&self, backend: &impl RedisBackend, arrived_at: Duration) {
        let missing = self.digests.iter().filter(|digest| is_missing(&self.engine, digest));
        let mut digests: BTreeSet<Bytes> = missing.take(DIGESTS_MAX).cloned().collect();
        if digests.is_empty() {
            return;
        }

        let runtime = backend.runtime();
        let is_repeat = digests.is_subset(&self.last_miss.borrow().digests);
        if is_repeat {
            let asked_at = self.last_miss.borrow().asked_at;
            // That inquiry would have found any script that was loaded before this command was sent.
            if asked_at > arrived_at {
                return;
            }
            runtime.sleep((asked_at + REPEAT_INTERVAL).saturating_sub(runtime.monotonic())).await;
        }

        let asked_at = runtime.monotonic();
        fetch(&self.engine, backend, &mut digests).await;
        *self.last_miss.borrow_mut() = Miss { digests, asked_at };
    }
}

/// Tells the other peers of this one's latest flush, and learns of theirs.
pub(in crate::ops::redis) async fn exchange_epochs(engine: &Engine, backend: &impl RedisBackend) {
    fetch(engine, backend, &mut BTreeSet::new()).await;
}

/// Answers [`Question::Scripts`].
pub(in crate::ops::redis) fn answer(engine: &Engine, epoch: u64, digests: &[Bytes]) -> Answer {
    let mut cache = engine.scripts();
    cache.advance_to(epoch);

    let mut sources = Vec::new();
    let mut bytes = 0;
    for script in digests.iter().filter_map(|digest| cache.get(digest)) {
        sources.push(Bytes::copy_from_slice(&script.original));
        bytes += script.original.len();
        if bytes >= ANSWER_BYTES_MAX {
            break;
        }
    }
    Answer::Scripts { epoch: cache.epoch(), sources }
}

/// Copies scripts from the other peers, and removes their digests from `wanted`. If none is wanted, this waits for all peers.
async fn fetch(engine: &Engine, backend: &impl RedisBackend, wanted: &mut BTreeSet<Bytes>) {
    let awaits_all = wanted.is_empty();
    let question = Question::Scripts { epoch: engine.scripts().epoch(), digests: wanted.iter().cloned().collect() };
    let visit = |answer: Answer| {
        if let Answer::Scripts { epoch, sources } = answer {
            adopt(engine, epoch, &sources, wanted);
        }
        if wanted.is_empty() && !awaits_all { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    engine.listener.inquiries.ask(backend, question, visit).await;
}

/// Caches the wanted scripts of an answer. Their digests are computed here, so no peer can pass off one script as another.
fn adopt(engine: &Engine, epoch: u64, sources: &[Bytes], wanted: &mut BTreeSet<Bytes>) {
    let scripts = Vec::from_iter(sources.iter().filter_map(|source| Script::new(source).ok()));
    let mut cache = engine.scripts();
    cache.advance_to(epoch);

    let predates_flush = unless_mutant!(FlushedScriptAdopted, epoch < cache.epoch(), false);
    if predates_flush {
        return;
    }

    for script in scripts {
        if wanted.remove(script.sha1.as_bytes()) {
            cache.insert(Arc::new(script));
        }
    }
}

fn is_missing(engine: &Engine, digest: &[u8]) -> bool {
    !engine.scripts().contains(digest) && is_digest(digest)
}

fn is_subcommand<B: RedisBackend>(command: &Command<B>, args: &[Bytes], name: &[u8]) -> bool {
    !command.runs_script() && args[1].eq_ignore_ascii_case(name)
}

fn named_digests<'a, B: RedisBackend>(command: &Command<B>, args: &'a [Bytes]) -> &'a [Bytes] {
    if command.has(Flag::ScriptByDigest) {
        &args[1..2]
    } else if is_subcommand(command, args, b"exists") {
        &args[2..]
    } else {
        &[]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ops::redis::execution::listener::Policy;
    use crate::ops::redis::script::cache::sha1_hex;

    #[test]
    fn only_a_source_with_the_wanted_digest_is_adopted() {
        let engine = Engine::new(Policy::default(), 0);
        let digest = Bytes::from(sha1_hex(b"return 1"));
        let mut wanted = BTreeSet::from([digest.clone()]);

        adopt(&engine, 0, &["return 2".into()], &mut wanted);
        assert!(is_missing(&engine, &digest) && is_missing(&engine, sha1_hex(b"return 2").as_bytes()));

        adopt(&engine, 0, &["return 1".into()], &mut wanted);
        assert!(wanted.is_empty() && !is_missing(&engine, &digest));
    }
}
