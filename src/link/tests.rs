//! Sends random mixes of messages over one link. The simulator does not: each of its packets holds a single message.

use super::{BulkQueue, Decoded, Decoder, Priority, SendQueues, send};
use crate::consensus::ConsensusMessage;
use crate::limits::{BATCHED_MESSAGE_BYTES_MAX, FRAME_BYTES_MAX};
use crate::message::forwarding::{ForwardBody, ForwardMessage};
use crate::message::{Agreed, Apply, Failure, FailureKind, OperationId, Reply};
use crate::peer_message::PeerMessage;
use crate::ring::MemberId;
use crate::wire::{BatchRecord, ExtensionKind, OpenBatch, WireError, take_frame};
use bytes::BytesMut;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

const PIECE_BYTES: usize = 256;

#[test]
fn messages_in_mixed_batches_and_fragments_arrive_once_and_in_the_order_of_their_priority() {
    let mut mixed_batches = 0;
    let mut frames_between_fragments = 0;
    for seed in 0..100 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut sender = Sender::default();
        let mut receiver = Receiver::new();
        let mut urgent = Vec::new();
        let mut bulk = Vec::new();

        for id in 0..40 {
            let message = random_message(OperationId(id), &mut rng);
            let priority = if rng.random_ratio(1, 4) { Priority::Bulk } else { Priority::Urgent };
            send(&mut sender, &[MemberId(0)], &message, priority);
            match priority {
                Priority::Urgent => urgent.push(message),
                Priority::Bulk => bulk.push(message),
            }

            while rng.random_ratio(1, 3) {
                receiver.read(&sender.write(rng.random_range(1..16 * PIECE_BYTES)));
            }
        }
        while !sender.queue.is_empty() || sender.bulk.bytes() > 0 {
            receiver.read(&sender.write(rng.random_range(1..PIECE_BYTES)));
        }

        assert!(receiver.input.is_empty(), "seed {seed}");
        let received: (Vec<_>, Vec<_>) = receiver.messages.into_iter().partition(|message| urgent.contains(message));
        assert_eq!(received, (urgent, bulk), "seed {seed}");
        mixed_batches += receiver.mixed_batches;
        frames_between_fragments += receiver.frames_between_fragments;
    }

    assert!(mixed_batches > 0, "no batch has held both data and forwarding");
    assert!(frames_between_fragments > 0, "no frame has overtaken a part of another");
}

/// Some of the messages are too large for a batch.
fn random_message(id: OperationId, rng: &mut ChaCha8Rng) -> PeerMessage {
    match rng.random_range(0..3) {
        0 => PeerMessage::Agreed(Agreed { operation: id, complete: rng.random() }),
        1 => {
            let length = rng.random_range(1..2 * BATCHED_MESSAGE_BYTES_MAX);
            let entry = (0..length).map(|_| rng.random::<u8>()).collect();
            PeerMessage::Apply(Apply::new(id, "key".into(), entry))
        }
        _ => {
            let failure = Failure::new(FailureKind::Unavailable, "too few owners");
            ForwardMessage::new(id, ForwardBody::Reply(Reply::Failed(failure))).into()
        }
    }
}

#[derive(Default)]
struct Sender {
    record: BatchRecord,
    batch: OpenBatch,
    bulk: BulkQueue<PIECE_BYTES>,
    queue: BytesMut,
}

impl Sender {
    /// Takes the bytes of one write to a socket, which may end within a frame.
    fn write(&mut self, bytes_max: usize) -> BytesMut {
        self.bulk.refill(&mut self.queue);
        let written = self.queue.split_to(self.queue.len().min(bytes_max));
        self.batch = OpenBatch::default();
        self.bulk.on_written(written.len());
        written
    }
}

impl SendQueues for Sender {
    fn record_buffer(&mut self) -> &mut BatchRecord {
        &mut self.record
    }

    fn queue_record(&mut self, _: &[MemberId]) {
        self.batch = self.batch.append(&self.record, &mut self.queue);
    }

    fn queue_frame(&mut self, _: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>) {
        encode(&mut self.queue).unwrap();
    }

    fn queue_bulk(&mut self, _: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>) {
        let mut frame = BytesMut::new();
        encode(&mut frame).unwrap();
        self.bulk.push(frame.freeze());
    }

    fn on_queued(&mut self, _: &[MemberId], _: &PeerMessage) {}

    fn on_consensus_queued(&mut self, _: &[MemberId], _: &[ConsensusMessage]) {}
}

struct Receiver {
    decoder: Decoder,
    input: BytesMut,
    messages: Vec<PeerMessage>,
    is_reassembling: bool,
    mixed_batches: usize,
    frames_between_fragments: usize,
}

impl Receiver {
    fn new() -> Receiver {
        Receiver {
            decoder: Decoder::default(),
            input: BytesMut::new(),
            messages: Vec::new(),
            is_reassembling: false,
            mixed_batches: 0,
            frames_between_fragments: 0,
        }
    }

    fn read(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
        while let Some(frame) = take_frame(&mut self.input, FRAME_BYTES_MAX).unwrap() {
            let is_fragment = frame.kind() == ExtensionKind::Fragment as u8;
            let whole = self.decoder.reassemble(frame).unwrap();
            if is_fragment {
                self.is_reassembling = whole.is_none();
            } else if self.is_reassembling {
                self.frames_between_fragments += 1;
            }

            let Some(whole) = whole else { continue };
            let messages = match self.decoder.decode(&whole).unwrap() {
                Decoded::Message(message) => vec![message],
                Decoded::Batch(batch) => batch.map(Result::unwrap).collect(),
            };

            let forwards = messages.iter().filter(|message| matches!(message, PeerMessage::Forwarding(_))).count();
            self.mixed_batches += usize::from((1..messages.len()).contains(&forwards));
            self.messages.extend(messages);
        }
    }
}
