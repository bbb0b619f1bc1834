//! The commands whose replies a connection has yet to send. It reports them to the statistics, the slow log and the monitor.
//!
//! A pipeline tends to repeat a command, so consecutive ones of a batch form a *streak*, which is timed as a whole.

use crate::activity::SlowCommand;
use crate::gateway::resp::frontend::Shared;
use crate::gateway::resp::session::Session;
use crate::ops::redis::{Args, Command, Response};
use crate::server::{KeyList, LocalClient};
use std::collections::VecDeque;
use std::time::Instant;

#[derive(Default)]
pub(super) struct Unanswered {
    streaks: VecDeque<Streak>,
    /// True if the last streak belongs to the current batch.
    is_open: bool,
    /// The responses that were queued while an operator was watching.
    watched: VecDeque<Watched>,
    /// The numbers of responses that have ever been queued and sent.
    queued: u64,
    sent: u64,
    /// The first key of the open block, which stands for its EXEC in the slow log.
    block_key: KeyList,
    /// Until then replies have waited for the client, or behind a blocking command. That does not make them slow.
    excused_until: Option<Instant>,
}

struct Streak {
    /// `None` for responses that do not count.
    name: Option<&'static str>,
    first_key: KeyList,
    started: Instant,
    calls: u64,
    answered: u64,
    failed: u64,
}

struct Watched {
    /// The number of earlier responses.
    index: u64,
    keys: KeyList,
    /// `None` for a response that belongs to no command.
    command_bytes: Option<usize>,
}

impl Unanswered {
    /// Looks at a command of this size before it is dispatched, which consumes its arguments. Returns the key for [`Self::push`].
    #[inline]
    pub fn inspect(&mut self, session: &mut Session, shared: &Shared, args: &Args, bytes: usize) -> Option<KeyList> {
        if shared.monitor.is_watched() {
            let keys = session.keys_of(args, usize::MAX);
            self.watched.push_back(Watched { index: self.queued, keys, command_bytes: Some(bytes) });
        }

        let last_name = self.streaks.back().filter(|_| self.is_open).and_then(|last| last.name);
        (!last_name.is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(&args[0]))).then(|| self.first_key(session, args))
    }

    fn first_key(&mut self, session: &mut Session, args: &Args) -> KeyList {
        let key = session.keys_of(args, 1);
        match (session.commands.multi.is_open(), self.block_key.len(), key.len()) {
            (true, 0, _) => self.block_key = key.clone(),
            (true, _, 0) => return self.block_key.clone(),
            (false, 1.., _) => self.block_key = KeyList::default(),
            _ => {}
        }
        key
    }

    /// Adds the response of the command that was inspected last.
    #[inline]
    pub fn push(&mut self, name: Option<&'static str>, first_key: Option<KeyList>) {
        let open = if self.is_open { self.streaks.back_mut() } else { None };
        match open {
            Some(last) if last.name == name => last.calls += 1,
            _ => {
                let started = open.map_or_else(Instant::now, |last| last.started);
                let first_key = first_key.unwrap_or_default();
                self.streaks.push_back(Streak { name, first_key, started, calls: 1, answered: 0, failed: 0 });
            }
        }
        self.is_open = true;
        self.queued += 1;
    }

    /// Adds a response that belongs to no command.
    pub fn push_notice(&mut self, shared: &Shared) {
        if shared.monitor.is_watched() {
            self.watched.push_back(Watched { index: self.queued, keys: KeyList::default(), command_bytes: None });
        }
        self.push(None, None);
    }

    pub fn end_batch(&mut self) {
        self.is_open = false;
    }

    /// Reports that the client has kept its replies waiting until now.
    pub fn excuse(&mut self) {
        self.excused_until = Some(Instant::now());
    }

    #[inline]
    pub fn on_reply(&mut self, response: &Response, session: &Session, shared: &Shared) {
        let Some(oldest) = self.streaks.front_mut() else { return };
        oldest.answered += 1;
        oldest.failed += u64::from(matches!(response, Response::Error(_)));
        if oldest.answered == oldest.calls {
            self.end_streak(session, shared);
        }

        if let Some(Watched { index, keys, command_bytes }) = self.watched.front()
            && *index == self.sent
        {
            let reply_bytes = response.bytes() + response.object_bytes();
            match command_bytes {
                Some(bytes) => shared.monitor.count_request(session.caller(), keys, bytes + reply_bytes),
                None => shared.monitor.count_bytes(session.caller(), keys, reply_bytes),
            }
            self.watched.pop_front();
        }
        self.sent += 1;
    }

    fn end_streak(&mut self, session: &Session, shared: &Shared) {
        let Some(Streak { name: Some(name), first_key, started, calls, failed, .. }) = self.streaks.pop_front() else { return };
        let now = Instant::now();
        shared.command_stats.count(name, calls, failed, now - started);

        let took = now - self.excused_until.map_or(started, |until| until.max(started));
        if took < shared.monitor.slow_log.threshold() {
            return;
        }
        if Command::<LocalClient>::find(name.as_bytes()).is_some_and(Command::is_blocking) {
            return self.excuse();
        }

        let client_name = session.info.details().name.clone();
        let entry = SlowCommand::new(session.caller(), name, &first_key, took);
        shared.monitor.slow_log.record(SlowCommand { client_name, batch: calls, ..entry });
    }
}
