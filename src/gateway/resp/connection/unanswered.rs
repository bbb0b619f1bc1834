//! The commands whose replies a connection has yet to send. It reports them to the statistics, the slow log and the monitor.
//!
//! A pipeline tends to repeat a command, so consecutive ones of a batch form a *streak*, which is timed as a whole.

use crate::activity::SlowCommand;
use crate::gateway::resp::frontend::Shared;
use crate::gateway::resp::session::Session;
use crate::ops::redis::{self, Args, Response};
use crate::server::{Caller, KeyList, LocalClient, Monitor};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Instant;

type Command = redis::Command<LocalClient>;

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
    /// The first key of each of its commands, while an operator is watching.
    block_keys: KeyList,
    /// Until then replies have waited for the client, or behind a blocking command. That does not make them slow.
    excused_until: Option<Instant>,
}

struct Streak {
    /// `None` for responses that do not count.
    command: Option<&'static Command>,
    token: Rc<str>,
    first_key: KeyList,
    /// True if its first command waits for a key.
    may_block: bool,
    started: Instant,
    calls: u64,
    answered: u64,
    failed: u64,
}

struct Watched {
    /// The number of earlier responses.
    index: u64,
    keys: KeyList,
    cause: Cause,
}

/// The input that a response answers. A command has its size.
#[derive(Clone, Copy)]
enum Cause {
    Command(usize),
    /// The block's keys have had their requests counted when they were queued.
    Exec(usize),
    Nothing,
}

impl Unanswered {
    /// Adds the response of a command of this size, before it is dispatched. `command` is `None` if it is unknown.
    #[inline]
    pub fn push_command(
        &mut self,
        command: Option<&'static Command>,
        args: &Args,
        bytes: usize,
        session: &Session,
        shared: &Shared,
    ) {
        if shared.monitor.is_watched() {
            self.watch_command(command, args, bytes, session);
        }
        self.queued += 1;

        let address = |command: Option<&Command>| command.map(std::ptr::from_ref);
        match self.streaks.back_mut() {
            Some(last) if self.is_open && address(last.command) == address(command) => last.calls += 1,
            _ => {
                let first_key = self.first_key(session.first_key_of(command, args), session);
                let may_block = command.is_some_and(|command| command.may_block(args));
                self.streaks.push_back(Streak { command, first_key, may_block, ..self.next_streak(session) });
                self.is_open = true;
            }
        }
    }

    #[inline]
    fn watch_command(&mut self, command: Option<&Command>, args: &Args, bytes: usize, session: &Session) {
        let mut keys = session.keys_of(command, args);
        let mut cause = Cause::Command(bytes);

        if !session.commands.multi.is_open() {
            self.block_keys.clear();
        } else if command.is_some_and(Command::runs_block) {
            keys = std::mem::take(&mut self.block_keys);
            cause = Cause::Exec(bytes);
        } else {
            self.block_keys.push_first_of(&keys);
        }
        self.watched.push_back(Watched { index: self.queued, keys, cause });
    }

    fn first_key(&mut self, key: KeyList, session: &Session) -> KeyList {
        match (session.commands.multi.is_open(), self.block_key.len(), key.len()) {
            (false, ..) => self.block_key.clear(),
            (true, 0, _) => self.block_key = key.clone(),
            (true, _, 0) => return self.block_key.clone(),
            (true, ..) => {}
        }
        key
    }

    /// A streak of one response that does not count.
    #[inline]
    fn next_streak(&self, session: &Session) -> Streak {
        Streak {
            command: None,
            token: session.token.clone(),
            first_key: KeyList::default(),
            may_block: false,
            started: self.streaks.back().filter(|_| self.is_open).map_or_else(Instant::now, |last| last.started),
            calls: 1,
            answered: 0,
            failed: 0,
        }
    }

    /// Reports that the last command has been refused without any effect, so that it is no call.
    #[cold]
    pub fn reject_last(&mut self, session: &Session) {
        match self.streaks.back_mut() {
            Some(last) if last.calls == 1 => last.command = None,
            Some(last) => {
                last.calls -= 1;
                self.streaks.push_back(self.next_streak(session));
            }
            None => {}
        }
    }

    /// Adds a response that belongs to no command.
    pub fn push_notice(&mut self, session: &Session, shared: &Shared) {
        if shared.monitor.is_watched() {
            self.watched.push_back(Watched { index: self.queued, keys: KeyList::default(), cause: Cause::Nothing });
        }
        self.queued += 1;
        self.streaks.push_back(self.next_streak(session));
    }

    /// True if the next reply is that of an EXEC.
    pub fn is_exec_next(&self) -> bool {
        self.streaks.front().and_then(|oldest| oldest.command).is_some_and(Command::runs_block)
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
        if let Some(watched) = self.watched.pop_front_if(|watched| watched.index == self.sent) {
            watched.count(response, session.caller(&oldest.token), &shared.monitor);
        }
        self.sent += 1;

        oldest.answered += 1;
        oldest.failed += u64::from(matches!(response, Response::Error(_)));
        if oldest.answered == oldest.calls
            && let Some(streak @ Streak { command: Some(command), .. }) = self.streaks.pop_front()
        {
            let now = Instant::now();
            shared.command_stats.count(command.name, streak.calls, streak.failed, now - streak.started);
            self.log_if_slow(&streak, now, session, shared);
        }
    }

    /// Forgets all responses. The client may have left because the oldest was slow.
    pub fn abandon(&mut self, session: &Session, shared: &Shared) {
        if let Some(oldest) = self.streaks.pop_front() {
            self.log_if_slow(&oldest, Instant::now(), session, shared);
        }
        *self = Unanswered::default();
    }

    #[inline]
    fn log_if_slow(&mut self, streak: &Streak, now: Instant, session: &Session, shared: &Shared) {
        let took = now - self.excused_until.map_or(streak.started, |until| until.max(streak.started));
        let Some(command) = streak.command.filter(|_| took >= shared.monitor.slow_log.threshold()) else { return };
        if streak.may_block {
            return self.excuse();
        }

        let client_name = session.info.details().name.clone();
        let entry = SlowCommand::new(session.caller(&streak.token), command.name.into(), &streak.first_key, took);
        shared.monitor.slow_log.record(SlowCommand { client_name, batch: streak.calls, ..entry });
    }
}

impl Watched {
    #[inline]
    fn count(&self, response: &Response, caller: Caller<'_>, monitor: &Monitor) {
        let keys = &self.keys;
        match (self.cause, response) {
            // The replies of MGET and EXEC have an element for each key.
            (Cause::Command(bytes), Response::Array(parts)) if parts.len() > 1 && parts.len() == keys.len() as usize => {
                monitor.count_request(caller, keys, bytes);
                monitor.count_parts(caller, keys, parts.iter().map(Response::sent_bytes));
            }
            (Cause::Exec(bytes), Response::Array(parts)) if parts.len() == keys.len() as usize => {
                monitor.count_request(caller, &KeyList::default(), bytes);
                monitor.count_parts(caller, keys, parts.iter().map(Response::sent_bytes));
            }
            (Cause::Command(bytes), _) => monitor.count_request(caller, keys, bytes + response.sent_bytes()),
            (Cause::Exec(bytes), _) => monitor.count_request(caller, &KeyList::default(), bytes + response.sent_bytes()),
            (Cause::Nothing, _) => monitor.count_bytes(caller, keys, response.sent_bytes()),
        }
    }
}
