//! Follows a change to its end.

use super::refused;
use super::survey::inspect;
use crate::cli::output::duration_text;
use crate::cli::{Exit, output};
use crate::client::Connector;
use crate::gateway::json::RingChange;
use crate::gateway::text::progress_text;
use crate::membership::{Progress, RingConfig, RingReport, Snapshot, Transition};
use crate::ring::{MemberId, MemberInfo};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the whole cluster may be unreachable. A change that is merely stalled is awaited indefinitely.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Without a terminal, the least time between two lines about one phase.
const LINE_INTERVAL: Duration = Duration::from_secs(2);

/// How a change ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Complete,
    Cancelled,
    /// Only a part is in effect, for example because one of two joiners was removed.
    Altered,
}

/// Shows progress until the change in `started` has ended, and returns the epoch then. Exit code 4 unless it took full effect.
pub(super) async fn wait(started: &RingConfig, contacts: Vec<String>, connector: &Connector, json: bool) -> Result<u64, Exit> {
    let mut contacts = VecDeque::from(contacts);
    let mut display = ProgressDisplay::new(json);
    let mut epoch = started.epoch;
    let mut heard = Instant::now();

    // Members are asked in turn, because any of them may leave, fail or be cut off.
    while let Some(address) = contacts.pop_front()
        && heard.elapsed() < SILENCE_MAX
    {
        if let Ok(report) = inspect(&address, connector).await
            && let Some(Snapshot { config, .. }) = &report.ring
            && started.is_participant(report.me.member)
            && config.epoch >= epoch
        {
            epoch = config.epoch;
            heard = Instant::now();
            if let Some(outcome) = outcome(started, config) {
                return conclude(outcome, epoch, json);
            }
            display.show(epoch, report)?;
        }

        contacts.push_back(address);
        sleep(POLL_INTERVAL).await;
    }

    let message = format!("no member has responded for {} s; the change resumes when they are back", SILENCE_MAX.as_secs());
    Err(Exit::new(Exit::UNAVAILABLE, message))
}

fn conclude(outcome: Outcome, epoch: u64, json: bool) -> Result<u64, Exit> {
    let (event, message) = match outcome {
        Outcome::Complete => return Ok(epoch),
        Outcome::Cancelled => ("cancelled", "the change was cancelled or undone by another command"),
        Outcome::Altered => ("altered", "another command has undone a part of the change"),
    };
    if json {
        output::print_line(json!({ "event": event, "epoch": epoch }))?;
    }
    Err(refused(format!("{message}; see `henge cluster status`")))
}

/// `None` while the change, its rollback or a removal that follows from it is running. Peers keep no history, and the next change
/// may have begun, so this compares only what the change concerned.
pub(super) fn outcome(started: &RingConfig, now: &RingConfig) -> Option<Outcome> {
    let [planned, [old, target]] =
        [started, now].map(|config| [(&config.members[..], config.replicas), (config.target(), config.target_replicas())]);
    let is_undoing = |change: &Transition| change.is_rollback && planned == [target, old];
    let is_running = now.transition.as_ref().is_some_and(|change| planned == [old, target] || is_undoing(change));
    if is_running || !now.evicted.is_empty() {
        return None;
    }

    let role = |members: &[MemberInfo], id: MemberId| {
        members.iter().find(|member| member.member == id).map(|member| (member.zone.clone(), member.weight))
    };
    let goal = |id| if started.is_participant(id) { role(started.target(), id) } else { None };
    let concerned = started.all_members().map(|member| member.member).filter(|id| role(&started.members, *id) != goal(*id));
    let mut are_reached: Vec<bool> = concerned.map(|id| role(&now.members, id) == goal(id)).collect();
    if started.replicas != started.target_replicas() {
        are_reached.push(now.replicas == started.target_replicas());
    }

    Some(match (are_reached.contains(&true), are_reached.contains(&false)) {
        (_, false) => Outcome::Complete,
        (false, true) => Outcome::Cancelled,
        (true, true) => Outcome::Altered,
    })
}

/// A bar on a terminal, otherwise occasional lines.
struct ProgressDisplay {
    json: bool,
    bar: ProgressBar,
    phase: Option<ShownPhase>,
    /// The furthest progress seen in that phase. Members learn of each other's with different delays.
    pulls: BTreeMap<MemberId, Progress>,
    last_line: Option<(Instant, String)>,
}

/// The phase of the change that is being shown.
#[derive(Clone, Copy)]
struct ShownPhase {
    epoch: u64,
    /// When it was first seen.
    since: Instant,
    /// The pulls that were done by then.
    done_before: u64,
}

impl ProgressDisplay {
    fn new(json: bool) -> ProgressDisplay {
        let bar = if json { ProgressBar::hidden() } else { ProgressBar::new(1) };
        bar.set_style(ProgressStyle::with_template("{bar:20} {msg}").expect("the template is valid"));
        ProgressDisplay { json, bar, phase: None, pulls: BTreeMap::new(), last_line: None }
    }

    fn show(&mut self, epoch: u64, mut report: RingReport) -> Result<(), Exit> {
        if self.phase.is_some_and(|shown| shown.epoch != epoch) {
            self.phase = None;
            self.last_line = None;
            self.pulls.clear();
        }

        for seen in &mut report.members {
            let known = self.pulls.entry(seen.member.member).or_default();
            *known = std::cmp::max_by_key(*known, seen.progress, |progress| (progress.done, progress.total));
            seen.progress = *known;
        }

        let Some(change) = RingChange::of(&report) else { return Ok(()) };
        let phase = *self.phase.get_or_insert(ShownPhase { epoch, since: Instant::now(), done_before: change.pulls_done });
        let left = change.pulls_total.saturating_sub(change.pulls_done);
        let eta_ms = if left > 0 && change.down.is_empty() {
            let elapsed_ms = phase.since.elapsed().as_millis() as u64;
            elapsed_ms.saturating_mul(left).checked_div(change.pulls_done.saturating_sub(phase.done_before))
        } else {
            None
        };

        let state = progress_text(&change);
        let text = eta_ms.map_or_else(|| state.clone(), |ms| format!("{state}; ETA {}", duration_text(ms)));
        if !self.bar.is_hidden() {
            self.bar.set_length(change.pulls_total.max(1));
            self.bar.set_position(change.pulls_done);
            self.bar.set_message(text);
        } else if self.last_line.as_ref().is_none_or(|(at, last)| at.elapsed() >= LINE_INTERVAL && *last != state) {
            self.last_line = Some((Instant::now(), state));
            match self.json {
                true => {
                    output::print_line(json!({ "event": "progress", "epoch": epoch, "ring_change": change, "eta_ms": eta_ms }))?
                }
                false => output::eprint_line(text),
            }
        }
        Ok(())
    }
}
