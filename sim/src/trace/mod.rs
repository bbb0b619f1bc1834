//! A run's readable event trace and its fingerprint.

pub mod filter;
pub mod transactions;

use crate::replication::{applies, has_applies};
use bytes::Bytes;
use filter::{Category, TraceFilter};
use henge::unstable::message::ForwardBody;
use henge::unstable::message::{Apply, Change, DotReport, ExchangeMessage, InternalKey, Reply, Request};
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::vclock::{Entry, unpack};
use std::fmt::{self, Write};
use std::hash::Hasher;
use twox_hash::XxHash3_64;

/// Hashes every event and optionally prints it.
pub struct Trace {
    hasher: XxHash3_64,
    events: u64,
    filter: TraceFilter,
}

impl Trace {
    /// A silent trace, or one that prints.
    pub fn new(print_trace: bool) -> Trace {
        Trace::with_filter(if print_trace { TraceFilter::All } else { TraceFilter::Nothing })
    }

    /// A trace that prints the events selected by `filter`.
    pub fn with_filter(filter: TraceFilter) -> Trace {
        Trace { hasher: XxHash3_64::with_seed(0), events: 0, filter }
    }

    /// True if it prints.
    pub fn is_printing(&self) -> bool {
        self.filter.is_printing()
    }

    /// Records an event at `time` (microseconds). `hashed` is hashed; `description` is only printed.
    pub fn event(&mut self, time: u64, hashed: fmt::Arguments<'_>, description: impl FnOnce() -> String) {
        self.event_in(&Category::Lifecycle, time, hashed, description);
    }

    /// Like `event`, with a category for filtering.
    pub fn event_in(
        &mut self,
        category: &Category<'_>,
        time: u64,
        hashed: fmt::Arguments<'_>,
        description: impl FnOnce() -> String,
    ) {
        self.events += 1;
        self.hasher.write_u64(time);
        let mut sink = Sink(&mut self.hasher);
        sink.write_fmt(hashed).expect("hashing cannot fail");
        if self.filter.accepts(category) {
            println!("{:>12.3} ms  {}", time as f64 / 1_000.0, description());
        }
    }

    /// An event that carries a frame, whose bytes are hashed too.
    pub fn frame(
        &mut self,
        category: &Category<'_>,
        time: u64,
        hashed: fmt::Arguments<'_>,
        frame: &[u8],
        description: impl FnOnce() -> String,
    ) {
        self.hasher.write(frame);
        self.event_in(category, time, hashed, description);
    }

    /// Number of events so far.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// The fingerprint of all events so far.
    pub fn hash(&self) -> u64 {
        self.hasher.finish()
    }
}

struct Sink<'a>(&'a mut XxHash3_64);

impl fmt::Write for Sink<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.write(text.as_bytes());
        Ok(())
    }
}

/// Summarizes a message.
pub fn message(message: &PeerMessage) -> String {
    match message {
        _ if has_applies(message) => Vec::from_iter(applies(message).into_iter().map(summarize_apply)).join(", and "),
        PeerMessage::Refusal(refusal) => format!("refused: {} #{}", refusal.error, short(refusal.operation.0)),
        PeerMessage::Applied(applied) => {
            let operations: Vec<String> = applied.operations.iter().map(|operation| format!("#{}", short(operation.0))).collect();
            let operations = operations.join(" ");
            match applied.unsuperseded.is_empty() {
                true => format!("applied {operations}"),
                false => format!("applied, siblings {:?} {operations}", applied.unsuperseded),
            }
        }
        PeerMessage::Fetch(fetch) => {
            format!("fetch {} ({:?}) #{}", text(&fetch.key), fetch.mode, short(fetch.operation.0))
        }
        PeerMessage::Fetched(fetched) => {
            format!("fetched {} ({:?}) #{}", packed(&fetched.entry), fetched.mode, short(fetched.operation.0))
        }
        PeerMessage::Agreed(agreed) => format!("digest match #{}", short(agreed.operation.0)),
        PeerMessage::Confirm(confirm) => {
            format!("digest read of {} partitions #{}", confirm.sums.len(), short(confirm.operation.0))
        }
        PeerMessage::Confirmed(confirmed) => {
            format!("digest response, {} mismatches #{}", confirmed.others.len(), short(confirmed.operation.0))
        }
        PeerMessage::ScanAsk(ask) => format!("scan after {} #{}", text(&ask.after), short(ask.operation.0)),
        PeerMessage::ScanPage(page) => {
            let keys: Vec<String> = page.items.iter().map(|item| text(&item.key)).collect();
            format!("keys {} #{}", keys.join(" "), short(page.operation.0))
        }
        PeerMessage::Forwarding(forward) => match &forward.body {
            ForwardBody::Request(it, _) => format!("forward: {} #{}", request(it), short(forward.id.0)),
            ForwardBody::Reply(it) => format!("forward response: {} #{}", reply(it), short(forward.id.0)),
            notice => format!("{notice:?}"),
        },
        PeerMessage::FenceAsk(ask) => {
            format!("fence {} below {} #{}", ask.actor, ask.below.0, short(ask.operation.0))
        }
        PeerMessage::FencePromise(promise) => {
            format!("fenced {} below {} #{}", promise.actor, promise.below.0, short(promise.operation.0))
        }
        PeerMessage::Exchange(exchange) => summarize_anti_entropy(exchange),
        PeerMessage::ActorAsk(ask) => format!("actor query {}", ask.actor),
        PeerMessage::ActorDenial(denial) => format!("actor denial {}", denial.actor),
        other => format!("{other:?}").chars().take(160).collect(),
    }
}

fn summarize_apply(apply: &Apply) -> String {
    let naming = if apply.report == DotReport::Nothing { "" } else { ", report siblings" };
    format!("apply {} {}{naming} #{}", text(&apply.key), packed(&apply.entry), short(apply.operation.0))
}

/// Summarizes an anti-entropy message.
fn summarize_anti_entropy(exchange: &ExchangeMessage) -> String {
    let keys = |keys: &[Bytes]| keys.iter().map(|key| text(key)).collect::<Vec<_>>().join(" ");
    match exchange {
        ExchangeMessage::Compare(compare) => format!("compare partition {} #{}", compare.partition, short(compare.pull.0)),
        ExchangeMessage::Compared(compared) => {
            format!("{} keys, Merkle hash {:x} #{}", compared.count, compared.sum, short(compared.pull.0))
        }
        ExchangeMessage::Walk(walk) => {
            format!("walk {} prefixes of partition {} #{}", walk.prefixes.len(), walk.partition, short(walk.pull.0))
        }
        ExchangeMessage::Walked(walked) => format!("walked {} prefixes #{}", walked.steps.len(), short(walked.pull.0)),
        ExchangeMessage::FetchEntries(fetch) => format!("fetch entries {} #{}", keys(&fetch.keys), short(fetch.pull.0)),
        ExchangeMessage::Entries(entries) => {
            let held = entries.entries.iter().map(|(place, bytes)| format!("{place}: {}", packed(bytes)));
            format!("entries {} #{}", held.collect::<Vec<_>>().join(", "), short(entries.pull.0))
        }
        other => format!("{other:?}").chars().take(160).collect(),
    }
}

/// Summarizes a request.
pub fn request(request: &Request) -> String {
    let context = |context: &[u8]| if context.is_empty() { " without a context" } else { " with a context" };
    match request {
        Request::Write(write) => {
            let change = match &write.change {
                Change::Put(value) => format!("put {} {}", text(&write.key), body(value)),
                Change::Delete { path } => format!("remove {} `{path}`", text(&write.key)),
                other => format!("patch {} {other:?}", text(&write.key)),
            };
            format!("{change}{} w={:?} {:?}", context(&write.context), write.w, write.retry)
        }
        Request::Read(read) => format!("get {} {:?} r={:?}", text(&read.key), read.part, read.r),
        _ => format!("{request:?}").chars().take(120).collect(),
    }
}

/// Summarizes a response.
pub fn reply(reply: &Reply) -> String {
    match reply {
        Reply::Written(receipt) => {
            let acks: Vec<String> = receipt.acks.iter().map(|ack| format!("{:?}", ack.member)).collect();
            format!("written as {:?} over {:?}, acks of {}", receipt.dots, receipt.covered, acks.join(" "))
        }
        Reply::Found(found) => {
            let conflicts = if found.conflicts.is_empty() { String::new() } else { format!(" conflicts {:?}", found.conflicts) };
            format!("found {:?}{conflicts} as {:?}, {} of {} agreed", found.value, found.dots, found.agreed, found.answered)
        }
        Reply::Missing(missing) => format!("not found on {} replicas", missing.answered),
        Reply::Failed(failure) => format!("{:?}: {}", failure.kind, failure.message),
        other => format!("{other:?}").chars().take(120).collect(),
    }
}

fn body(body: &henge::message::Body) -> String {
    match body {
        henge::message::Body::Bytes(bytes) | henge::message::Body::Json(bytes) => text(bytes),
        henge::message::Body::Typed(typed) => text(&typed.bytes()),
    }
}

fn packed(bytes: &Bytes) -> String {
    match unpack(bytes) {
        Ok(found) => entry(&found),
        Err(_) if bytes.is_empty() => "(unreadable)".to_string(),
        Err(error) => format!("({error})"),
    }
}

/// Summarizes an entry.
pub fn entry(entry: &Entry) -> String {
    let versions = entry.live().iter().map(|version| {
        let path = version.path.to_text();
        let at = if path.is_empty() { String::new() } else { format!("{path}=") };
        format!("{at}{}@{}", text(&version.value), version.dot)
    });
    let versions: Vec<String> = versions.collect();
    let context: Vec<String> = entry
        .context()
        .runs()
        .flat_map(|(actor, intervals)| {
            intervals.iter().map(move |run| {
                let (start, first, last) = (run.first >> 32, run.first & 0xffff_ffff, run.last & 0xffff_ffff);
                if run.last >> 32 == start {
                    format!("{actor}:{start}.{first}-{last}")
                } else {
                    format!("{actor}:{start}.{first}-…")
                }
            })
        })
        .collect();
    format!("{{{}}} context [{}]", versions.join(" "), context.join(" "))
}

fn text(bytes: &[u8]) -> String {
    match InternalKey::parse(bytes) {
        Some(InternalKey::Record(id)) => return format!("record:{:.8}", id.to_string()),
        Some(InternalKey::Chunk(id, index)) => return format!("chunk:{:.8}/{index}", id.to_string()),
        _ => {}
    }
    let text = String::from_utf8_lossy(bytes);
    let trimmed = text.trim_end();
    match trimmed.char_indices().nth(60) {
        Some((at, _)) => format!("{}…", &trimmed[..at]),
        None => trimmed.to_string(),
    }
}

fn short(operation: u64) -> u64 {
    operation & 0xffff_ffff
}
