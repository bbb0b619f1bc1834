//! The commands whose clients have waited longer than `--slow-ms`, of all frontends.

use super::{Caller, KeyList};
use crate::activity::SlowCommand;
use crate::base::redacted::Redacted;
use crate::server::metrics::LogLimiter;
use crate::system::wall_ms;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Redis's default.
pub(crate) const SLOW_LOG_ENTRIES_MAX: usize = 128;

#[derive(Default, Debug)]
pub(crate) struct SlowLog {
    threshold_microseconds: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default, Debug)]
struct State {
    /// Newest first.
    entries: VecDeque<SlowCommand>,
    next_id: u64,
    limiter: LogLimiter,
}

impl SlowCommand {
    /// An entry for one command that has just been answered.
    pub fn new(caller: Caller<'_>, command: String, keys: &KeyList, took: Duration) -> SlowCommand {
        SlowCommand {
            id: 0,
            time_ms: wall_ms(),
            microseconds: took.as_micros() as u64,
            frontend: caller.frontend.into(),
            client: caller.address.into(),
            client_name: String::new(),
            token: caller.token.into(),
            command,
            key: keys.get(0),
            batch: 1,
        }
    }
}

impl SlowLog {
    pub fn set_threshold(&self, threshold: Duration) {
        self.threshold_microseconds.store(threshold.as_micros().try_into().unwrap_or(u64::MAX), Relaxed);
    }

    #[inline]
    pub fn threshold(&self) -> Duration {
        Duration::from_micros(self.threshold_microseconds.load(Relaxed))
    }

    /// Records one command if it has been slow.
    #[inline]
    pub fn observe(&self, caller: Caller<'_>, command: impl FnOnce() -> String, keys: &KeyList, took: Duration) {
        if took >= self.threshold() {
            self.record(SlowCommand::new(caller, command(), keys, took));
        }
    }

    /// Numbers an entry and keeps it. Unless there are too many, it is also logged.
    #[cold]
    pub fn record(&self, mut entry: SlowCommand) {
        let mut state = self.lock();
        entry.id = state.next_id;
        state.next_id += 1;
        let logged = state.limiter.allow().then(|| entry.clone());
        state.entries.truncate(SLOW_LOG_ENTRIES_MAX - 1);
        state.entries.push_front(entry);
        drop(state);

        if let Some(SlowCommand { frontend, client, client_name, token, command, key, microseconds, batch, .. }) = logged {
            tracing::warn!(
                door = frontend,
                %client,
                client_name = Some(client_name).filter(|name| !name.is_empty()),
                token,
                command,
                db = key.as_ref().map(|key| key.database).filter(|database| *database > 0),
                key = key.as_ref().map(|key| tracing::field::display(Redacted(&key.name))),
                took_ms = microseconds / 1_000,
                batch = (batch > 1).then_some(batch),
                "slow command"
            );
        }
    }

    /// Up to `count` of the entries that are wanted, newest first.
    pub fn latest(&self, count: usize, is_wanted: impl Fn(&SlowCommand) -> bool) -> Vec<SlowCommand> {
        self.lock().entries.iter().filter(|entry| is_wanted(entry)).take(count).cloned().collect()
    }

    pub fn clear(&self) {
        self.lock().entries.clear();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
