//! A link's incoming frames, and the delay line of `--zone-delay`.
//!
//! The delay is applied by the receiver, so that frames in flight still arrive if their sender stops, as they do on a network.

use super::connection::Connection;
use super::reader::FrameReader;
use crate::wire::{Frame, WireError};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

pub(super) struct LinkInput {
    reader: FrameReader,
    /// `None` until the link is first delayed.
    line: Option<DelayLine>,
}

/// Holds each frame for a fixed time. Frames keep their order, also when the delay changes.
#[derive(Default)]
struct DelayLine {
    delay: Duration,
    /// The frames, each with the time at which it is due.
    frames: VecDeque<(Instant, Frame)>,
    bytes: usize,
    /// At this size the socket is not read, so that the sender's backpressure applies.
    bytes_max: usize,
    /// The input has ended. The link closes after the last frame.
    has_ended: bool,
}

impl LinkInput {
    pub(super) fn new(reader: FrameReader) -> LinkInput {
        LinkInput { reader, line: None }
    }

    /// Delays the frames that arrive from now on, and holds about `bytes_max` bytes of them at most.
    pub(super) fn set_delay(&mut self, delay: Duration, bytes_max: usize) {
        if !delay.is_zero() || self.line.is_some() {
            let line = self.line.get_or_insert_default();
            line.delay = delay;
            line.bytes_max = bytes_max;
        }
    }

    /// Returns the next frame if it is fully buffered and due.
    #[inline]
    pub(super) fn next_frame(&mut self) -> Result<Option<Frame>, WireError> {
        let Some(line) = &mut self.line else { return self.reader.next_frame() };
        let now = Instant::now();
        while let Some(frame) = self.reader.next_frame()? {
            line.push(frame, now);
        }
        Ok(line.pop(now))
    }

    /// Waits until there may be another frame. Returns false if there will be none.
    pub(super) async fn read(&mut self, connection: &Connection) -> bool {
        let Some(line) = &mut self.line else { return self.reader.read(connection).await };
        let Some(&(due, _)) = line.frames.front() else { return !line.has_ended && self.reader.read(connection).await };
        tokio::select! {
            // Reading comes first, since time in the socket's buffer would add to the delay.
            biased;
            is_open = self.reader.read(connection), if line.wants_input() => line.has_ended = !is_open,
            () = sleep_until(due) => {}
        }
        true
    }
}

impl DelayLine {
    fn wants_input(&self) -> bool {
        !self.has_ended && self.bytes < self.bytes_max
    }

    fn push(&mut self, frame: Frame, now: Instant) {
        self.bytes += frame.bytes().len();
        self.frames.push_back((now + self.delay, frame));
    }

    fn pop(&mut self, now: Instant) -> Option<Frame> {
        let (_, frame) = self.frames.pop_front_if(|(due, _)| *due <= now)?;
        self.bytes -= frame.bytes().len();
        Some(frame)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::FRAME_BYTES_MAX;
    use crate::message::Request;
    use crate::transport::Socket;
    use crate::wire::{encode_request, take_frame};
    use bytes::BytesMut;
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream};

    const DELAY: Duration = Duration::from_millis(30);

    fn frame(id: u64) -> Frame {
        let mut out = BytesMut::new();
        encode_request(id, &Request::Status, &mut out).unwrap();
        take_frame(&mut out, FRAME_BYTES_MAX).unwrap().unwrap()
    }

    fn due_ids(line: &mut DelayLine, now: Instant) -> Vec<u64> {
        std::iter::from_fn(|| line.pop(now)).map(|frame| frame.id()).collect()
    }

    #[test]
    fn delays_overlap_and_a_shorter_one_does_not_reorder_frames() {
        let (mut line, start) = (DelayLine { delay: DELAY, bytes_max: 1, ..DelayLine::default() }, Instant::now());
        line.push(frame(1), start);
        line.push(frame(2), start);
        line.push(frame(3), start + DELAY / 2);
        line.delay = Duration::ZERO;
        line.push(frame(4), start + DELAY / 2);
        assert!(due_ids(&mut line, start + DELAY / 2).is_empty() && !line.wants_input());
        assert_eq!(due_ids(&mut line, start + DELAY), [1, 2]);
        assert_eq!(due_ids(&mut line, start + DELAY * 3 / 2), [3, 4]);
        assert!(line.wants_input());
    }

    #[tokio::test]
    async fn frames_in_flight_arrive_after_their_sender_has_closed() {
        for bytes_max in [1, usize::MAX] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let (sender, accepted) = tokio::join!(TcpStream::connect(listener.local_addr().unwrap()), listener.accept());
            let Socket { reader, writer } = Socket::plaintext(accepted.unwrap().0);
            let connection = Connection::new(String::new(), writer, None);
            let mut input = LinkInput::new(FrameReader::new(reader, BytesMut::new()));
            input.set_delay(DELAY, bytes_max);
            let sent: Vec<u8> = (0..1_000).flat_map(|id| frame(id).bytes().to_vec()).collect();
            sender.unwrap().write_all(&sent).await.unwrap();
            let mut received = Vec::new();
            while input.read(&connection).await {
                received.extend(std::iter::from_fn(|| input.next_frame().unwrap()).map(|frame| frame.id()));
            }
            assert!(received.into_iter().eq(0..1_000));
        }
    }
}
