//! `henge top`: shows the busiest keys, tokens and clients of the whole cluster, its largest keys and its slow commands.

mod render;
mod watcher;

use super::cluster::survey::unexpected_reply;
use super::{Exit, GlobalArgs, output};
use crate::activity::{ROWS_MAX, SPAN_MS_MAX, Summary};
use crate::client::{Admin, Connector};
use crate::gateway::json::activity_json;
use crate::gateway::text::sort_by_peer_name;
use crate::membership::{AdminReply, AdminRequest};
use crate::ring::MemberInfo;
use crate::server::names::DisplayNames;
use futures_util::future::join_all;
use std::io::IsTerminal;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use watcher::{Delays, Watcher};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The live view covers this many polls.
const LIVE_POLLS: usize = (SPAN_MS_MAX / POLL_INTERVAL.as_millis() as u64) as usize;
const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";
/// Without wrapping, the terminal cuts long lines.
const WRAP_OFF: &str = "\x1b[?7l";
const WRAP_ON: &str = "\x1b[?7h";

/// The flags of `henge top`.
#[derive(clap::Args, Debug)]
pub struct Args {
    /// Sample for this long, print the result and exit [default: show the last 5 seconds, every second]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=86_400))]
    seconds: Option<u32>,
    /// Show this many rows by requests, and as many by bytes
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=ROWS_MAX as i64))]
    limit: u8,
}

/// The members, in the natural order of their names.
struct Cluster {
    connector: Connector,
    watchers: Vec<Watcher>,
}

/// Runs until the sample is complete, or until it is interrupted.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let mut cluster = Cluster { connector: global.connector()?, watchers: Vec::new() };
    let contact = Admin::connect_to_any(&global.peer, &cluster.connector).await?;
    match contact.request(AdminRequest::Inspect).await? {
        AdminReply::Report(report) if report.members.is_empty() => cluster.set_members(vec![report.me]),
        AdminReply::Report(report) => cluster.set_members(report.members.into_iter().map(|seen| seen.member).collect()),
        other => return Err(unexpected_reply("the peer", other)),
    }

    // The first poll only makes the peers start to sample.
    let kept_polls = args.seconds.is_none().then_some(LIVE_POLLS);
    let mut polled_at = Instant::now();
    let end = args.seconds.map(|seconds| polled_at + Duration::from_secs(seconds.into()));
    cluster.poll(kept_polls).await;
    cluster.check_any_responds()?;

    loop {
        let due = polled_at + POLL_INTERVAL;
        sleep_until(end.map_or(due, |end| end.min(due))).await;
        polled_at = Instant::now();
        cluster.poll(kept_polls).await;

        match end {
            Some(end) if polled_at >= end => return cluster.check_any_responds().and_then(|()| cluster.show(&args, global.json)),
            Some(_) => {}
            None => match cluster.check_any_responds() {
                // Peers come back, but a token that has been revoked does not.
                Err(refusal) if refusal.code == Exit::REFUSED => return Err(refusal),
                _ => cluster.show(&args, global.json)?,
            },
        }
    }
}

impl Cluster {
    fn set_members(&mut self, members: Vec<MemberInfo>) {
        let names = DisplayNames::new(&members);
        self.watchers.retain(|watcher| members.iter().any(|member| watcher.watches(member)));
        for member in members {
            if !self.watchers.iter().any(|watcher| watcher.watches(&member)) {
                self.watchers.push(Watcher::new(names.name_of(member.member), member));
            }
        }
        sort_by_peer_name(&mut self.watchers, |watcher| &watcher.name);
    }

    /// Polls all members at once, and follows the newest membership that one of them knows.
    async fn poll(&mut self, kept_polls: Option<usize>) {
        let views = join_all(self.watchers.iter_mut().map(|watcher| watcher.poll(&self.connector, kept_polls))).await;
        let with_epochs = views.into_iter().flatten().filter_map(|view| Some((view.ring?.config.epoch, view.members)));
        if let Some((_, members)) = with_epochs.max_by_key(|(epoch, _)| *epoch) {
            self.set_members(members.into_iter().map(|seen| seen.member).collect());
        }
    }

    /// A refusal explains more than a peer that is down.
    fn check_any_responds(&self) -> Result<(), Exit> {
        let failures: Option<Vec<&Exit>> = self.watchers.iter().map(Watcher::failure).collect();
        match failures.and_then(|failures| failures.into_iter().max_by_key(|failure| failure.code)) {
            Some(failure) => Err(Exit { code: failure.code, message: failure.message.clone() }),
            None => Ok(()),
        }
    }

    fn show(&self, args: &Args, json: bool) -> Result<(), Exit> {
        let reports = Vec::from_iter(self.watchers.iter().map(Watcher::report));
        let named = self.watchers.iter().zip(&reports).map(|(it, report)| (it.name.clone(), report.as_ref().map_err(Clone::clone)));
        let summary = Summary::of(&Vec::from_iter(named), args.limit.into());
        let delays = Vec::from_iter(self.watchers.iter().map(Watcher::delays));

        if json {
            return output::print_line(summary_json(&summary, &delays));
        }

        let text = render::render(&summary, &delays);
        if args.seconds.is_some() || !std::io::stdout().is_terminal() {
            return output::print_line(text);
        }
        let height = rustix::termios::tcgetwinsize(std::io::stdout()).map_or(0, |size| size.ws_row.into());
        output::print_line(format!("{CLEAR_SCREEN}{WRAP_OFF}{}{WRAP_ON}", render::fit(&text, height)))
    }
}

fn summary_json(summary: &Summary, delays: &[Delays]) -> serde_json::Value {
    let rounded = |ms: Option<f64>| ms.map(|ms| (ms * 1_000.0).round() / 1_000.0);
    let mut object = activity_json(summary);
    for (index, delays) in delays.iter().enumerate() {
        object["peers"][index]["p99_ms"] = rounded(delays.p99_ms).into();
        object["peers"][index]["sync_ms"] = rounded(delays.sync_ms).into();
    }
    object
}
