//! The command of `--exec`, which runs only when it has something to do.

use super::state::StateFile;
use crate::cli::Exit;
use crate::ops::FollowedPage;
use std::ffi::OsStr;
use std::io;
use std::process::Stdio;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

pub(super) struct PageCommand<'a> {
    text: &'a OsStr,
    /// The line of a reset, until the first keys follow it or the listing proves to be empty.
    held_reset: Option<String>,
    /// True if it follows a prefix. The changes of that take many pages, so the command is told when they have ended.
    has_many_keys: bool,
    has_run: bool,
}

impl PageCommand<'_> {
    pub(super) fn new(text: &OsStr, has_many_keys: bool) -> PageCommand<'_> {
        PageCommand { text, held_reset: None, has_many_keys, has_run: false }
    }

    /// True while no cursor may be saved, because the next run would not repeat the reset.
    pub(super) fn holds_reset(&self) -> bool {
        self.held_reset.is_some()
    }

    pub(super) async fn on_page(
        &mut self,
        page: &FollowedPage,
        lines: String,
        has_caught_up: bool,
        state: Option<&mut StateFile>,
    ) -> Result<(), Exit> {
        let has_reset = page.is_reset || self.holds_reset();
        let lines = self.held_reset.take().filter(|_| !page.is_reset).unwrap_or_default() + &lines;
        let has_changes = !page.events.is_empty() || page.partial_reset.is_some();
        let ends_changes = has_caught_up && (has_reset || (self.has_run && self.has_many_keys));
        if !has_changes && !ends_changes {
            self.held_reset = has_reset.then_some(lines);
            return Ok(());
        }

        self.has_run = true;
        self.run(&lines, state).await.map_err(|error| {
            Exit::new(Exit::REFUSED, format!("the command of --exec failed ({error}); with --state, the next run repeats its page"))
        })
    }

    async fn run(&self, lines: &str, state: Option<&mut StateFile>) -> io::Result<()> {
        // If this process is killed, the next one must not overtake the command.
        let lock = state.as_deref().map(StateFile::inheritable_lock).transpose()?;
        let mut child = Command::new("sh").arg("-c").arg(self.text).stdin(Stdio::piped()).spawn()?;
        drop(lock);

        // A command need not read its input. Dropping the pipe ends that.
        let _ = child.stdin.take().expect("it is piped").write_all(lines.as_bytes()).await;
        let status = child.wait().await?;
        state.map(StateFile::reclaim_lock).transpose()?;
        if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
    }
}
