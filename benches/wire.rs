//! Encode and decode time for the requests, responses and peer messages on the hot path.
//!
//! Run with `cargo bench --bench wire`. Each result is the best of nine runs. Frames pass through one buffer in batches of 64, as
//! on a deeply pipelined connection.

use bytes::{Bytes, BytesMut};
use henge::message::*;
use henge::unstable::limits::FRAME_BYTES_MAX;
use henge::unstable::message::{Applied, Apply, DotReport, Fetch, FetchMode, Fetched, OperationId, Reply, Request};
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::vclock::{Actor, Dot, Dots, Generation};
use henge::unstable::wire::{
    Frame, decode_message, decode_reply, decode_request, encode_message, encode_reply, encode_request, take_frame,
};
use std::hint::black_box;
use std::time::Instant;

const BATCH: usize = 64;
const BATCHES: usize = 2_000;

/// Prints encode and decode time per frame in nanoseconds and returns their sum.
fn measure(name: &str, encode: impl Fn(u64, &mut BytesMut), decode: impl Fn(&Frame)) -> f64 {
    let (mut encode_ns, mut decode_ns, mut bytes) = (f64::MAX, f64::MAX, 0);
    for _ in 0..9 {
        let mut out = BytesMut::with_capacity(1 << 20);
        let (mut writing, mut reading) = (0, 0);
        for _ in 0..BATCHES {
            out.reserve(BATCH * 512);
            let started = Instant::now();
            for id in 0..BATCH as u64 {
                encode(id, &mut out);
            }
            let written = Instant::now();
            bytes = out.len() / BATCH;
            while let Some(frame) = take_frame(&mut out, FRAME_BYTES_MAX).expect("valid encoding") {
                decode(&frame);
            }
            reading += written.elapsed().as_nanos();
            writing += (written - started).as_nanos();
        }
        let per_frame = |ns: u128| ns as f64 / (BATCH * BATCHES) as f64;
        (encode_ns, decode_ns) = (encode_ns.min(per_frame(writing)), decode_ns.min(per_frame(reading)));
    }
    println!("{name:<44} {bytes:>6} bytes   write {encode_ns:>6.1} ns   read {decode_ns:>6.1} ns");
    encode_ns + decode_ns
}

fn request(name: &str, request: Request) -> f64 {
    let encode = |id, out: &mut BytesMut| encode_request(id, black_box(&request), out).expect("fits");
    measure(name, encode, |frame| drop(black_box(decode_request(frame).expect("valid encoding"))))
}

fn reply(name: &str, reply: Reply) -> f64 {
    let encode = |id, out: &mut BytesMut| encode_reply(id, black_box(&reply), out).expect("fits");
    measure(name, encode, |frame| drop(black_box(decode_reply(frame).expect("valid encoding"))))
}

fn message(name: &str, message: PeerMessage) -> f64 {
    let encode = |_, out: &mut BytesMut| encode_message(black_box(&message), out).expect("fits");
    measure(name, encode, |frame| drop(black_box(decode_message(frame).expect("valid encoding"))))
}

fn main() {
    let key = Bytes::from_static(b"user:0000001234");
    let value = Bytes::from(vec![b'v'; 100]);
    let context = Bytes::from(vec![7; 48]);
    let member = |n: u128| MemberId(0x0123_4567_89ab_cdef_0123_4567_89ab_cd00 + n);
    let dot = Dot { actor: Actor(0xa1a2_a3a4_a5a6_a7a8), counter: Generation(0x6553_f100).base() + 77 };
    let coordinator = Attempt { member: member(1), generation: Generation(0x6553_f100) };
    let retry = Some(Retry { session: 0xfeed_face_cafe_beef, number: 7, first: None });
    let put = Put {
        key: key.clone(),
        body: Body::Bytes(value.clone()),
        context: Bytes::new(),
        w: Quorum::Default,
        deadline_ms: 0,
        retry: None,
        strict: false,
        ttl_ms: 0,
        wants_context: true,
    };
    let ack = |n| Ack { member: member(n), sync: SyncMode::Always };
    let receipt = Receipt {
        coordinator,
        acks: [ack(1), ack(2)].into(),
        dots: vec![dot].into(),
        covered: vec![dot].into(),
        context: context.clone(),
        stood_in: vec![],
    };
    let get = Get {
        key: key.clone(),
        path: String::new(),
        r: Quorum::Default,
        session: Bytes::new(),
        last_writer_wins: false,
        deadline_ms: 0,
        wants_context: true,
    };
    let found = Found {
        value: Some(Value::Bytes(value.clone())),
        conflicts: vec![],
        hidden: 0,
        context,
        answered: 2,
        agreed: 2,
        dots: vec![dot].into(),
        stood_in: 0,
        expiry_ms: 0,
    };
    // Baseline: the refcounting that every frame costs as a slice of the receive buffer.
    let mut empty_frame = [0; 141];
    empty_frame[3] = 137;
    measure("(framing only)", |_, out| out.extend_from_slice(&empty_frame), |_| {});
    let operation = OperationId(0x6553_f100_0000_0007);

    let whole_put = request("put, 100 bytes", Request::from(put.clone())) + reply("written, 2 acks", Reply::Written(receipt));
    request("put, 100 bytes, with a session for retries", Request::from(Put { retry, ..put }));
    let whole_get = request("get", Request::from(get)) + reply("found, 100 bytes", Reply::Found(found));
    message(
        "apply",
        PeerMessage::Apply(Apply {
            operation,
            key: key.clone(),
            entry: value.clone(),
            report: DotReport::Nothing,
            hint_targets: vec![],
            needs_sync: false,
        }),
    );
    message(
        "applied",
        PeerMessage::Applied(Applied {
            operations: [operation].into(),
            sync: SyncMode::Always,
            unsuperseded: Dots::new(),
            complete: true,
        }),
    );
    message("fetch", PeerMessage::Fetch(Fetch { operation, key, mode: FetchMode::Full, hash: 0 }));
    message(
        "fetched",
        PeerMessage::Fetched(Fetched { operation, entry: value, mode: FetchMode::Full, complete: true, holding: None }),
    );
    println!("request and response, encoded and decoded: put {whole_put:.0} ns, get {whole_get:.0} ns");
}
