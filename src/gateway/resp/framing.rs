//! Incremental parser for RESP commands: arrays of bulk strings, and inline commands.
//!
//! Declared lengths are untrusted: they are checked against the limits immediately and never drive an allocation on their own.
//! Parsing resumes where it stopped, however the input is fragmented.

use super::inline;
use crate::limits;
pub use crate::ops::redis::Args;
use bytes::{Buf, BytesMut};
use smallvec::SmallVec;
use std::ops::Range;

/// Size limits for one command.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    args: usize,
    arg_bytes: usize,
    command_bytes: usize,
    /// True if a command past these bounds is skipped rather than fatal.
    discards: bool,
}

impl Bounds {
    /// Limits for a client that has authenticated or needs no token.
    pub const CLIENT: Bounds = Bounds {
        args: limits::RESP_ARGS_MAX,
        arg_bytes: limits::RESP_COMMAND_BYTES_MAX,
        command_bytes: limits::RESP_COMMAND_BYTES_MAX,
        discards: true,
    };
    /// Limits before authentication.
    pub const UNAUTHENTICATED: Bounds = Bounds {
        args: limits::RESP_ARGS_BEFORE_AUTH_MAX,
        arg_bytes: limits::RESP_ARG_BYTES_BEFORE_AUTH_MAX,
        command_bytes: limits::RESP_LINE_BYTES_MAX,
        discards: false,
    };
}

/// A malformed or oversized command. When returned as an error, the stream cannot be resynchronized and the connection must close.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FramingError {
    /// The array length is malformed or over the limit.
    #[error("invalid multibulk length: a command has at most {most} arguments")]
    Words {
        /// Maximum number of arguments.
        most: usize,
    },
    /// A bulk string length is malformed or over the limit.
    #[error("invalid bulk length: at most {most} bytes are allowed; store a larger value over HTTP or with `henge put -f FILE`")]
    WordBytes {
        /// Maximum argument size in bytes.
        most: usize,
    },
    /// The whole command is too large.
    #[error("the command has more than {most} bytes: split it, or store a large value over HTTP or with `henge put -f FILE`")]
    CommandBytes {
        /// Maximum command size in bytes.
        most: usize,
    },
    /// An array element is not a bulk string.
    #[error("expected '$', got '{}'", .found.escape_ascii())]
    NoWord {
        /// The byte that was found.
        found: u8,
    },
    /// A bulk string lacks its CRLF terminator.
    #[error("a bulk string does not end with \\r\\n at its declared length")]
    NoEnd,
    /// An inline command is too long.
    #[error("too big inline request")]
    Line,
    /// An inline command has unbalanced quotes.
    #[error("unbalanced quotes in request")]
    Quotes,
}

/// A complete request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Frame {
    /// A command and its encoded size in bytes.
    Command(Args, usize),
    /// A well-formed command that exceeded this limit and was skipped. The stream remains usable.
    Oversized(FramingError),
}

/// Parser state, kept across reads of a partial command.
#[derive(Default, Debug)]
pub struct Framing {
    /// Bytes of the input buffer parsed so far.
    offset: usize,
    /// Arguments remaining; 0 outside an array.
    args_left: usize,
    /// The current argument's length, once its header is parsed.
    arg: Option<usize>,
    args: SmallVec<Range<usize>, 4>,
    /// The limit that the command being skipped has exceeded.
    exceeded: Option<FramingError>,
}

/// Maximum size of a length header: a type byte and an `i64`.
const LENGTH_LINE_BYTES_MAX: usize = 32;

impl Framing {
    /// Like [`Self::take`], but skips an oversized command without buffering it. Use only one of the two on a stream.
    ///
    /// The frame is returned at the command's end, because clients do not expect a reply while they are still writing.
    pub fn next_frame(&mut self, inbox: &mut BytesMut, bounds: Bounds) -> Result<Option<Frame>, FramingError> {
        if !self.is_discarding() {
            match self.take(inbox, bounds) {
                Ok(command) => return Ok(command.map(|(args, bytes)| Frame::Command(args, bytes))),
                Err(error) if bounds.discards => self.start_discarding(inbox, error)?,
                Err(error) => return Err(error),
            }
        }
        while self.args_left > 0 {
            if !self.discard_arg(inbox, bounds)? {
                return Ok(None);
            }
        }
        Ok(self.exceeded.take().map(Frame::Oversized))
    }

    /// True in the middle of an oversized command.
    pub(super) fn is_discarding(&self) -> bool {
        self.exceeded.is_some()
    }

    /// The place in the input of the argument that is arriving, unless its command is being skipped.
    pub(super) fn pending_arg(&self) -> Option<Range<usize>> {
        if self.is_discarding() { None } else { Some(self.offset..self.offset + self.arg?) }
    }

    /// Drops the parsed part of the current command, or returns `error` if it does not concern a limit.
    fn start_discarding(&mut self, inbox: &mut BytesMut, error: FramingError) -> Result<(), FramingError> {
        match error {
            FramingError::Words { .. } => {
                let count = length(inbox, &error)?.and_then(|(count, _)| usize::try_from(count).ok());
                self.args_left = count.filter(|count| *count <= limits::RESP_DISCARD_ARGS_MAX).ok_or_else(|| error.clone())?;
            }
            // `discard_arg` parses the offending length again, and fails if it is malformed.
            FramingError::WordBytes { .. } | FramingError::CommandBytes { .. } => {}
            _ => return Err(error),
        }
        inbox.advance(std::mem::take(&mut self.offset));
        self.args.clear();
        self.exceeded = Some(error);
        Ok(())
    }

    /// Discards one argument as it arrives. Returns false until it is complete.
    fn discard_arg(&mut self, inbox: &mut BytesMut, bounds: Bounds) -> Result<bool, FramingError> {
        let Some(remaining) = self.arg else {
            let Some((bytes, next)) = arg_header(inbox, limits::RESP_DISCARD_ARG_BYTES_MAX, bounds)? else { return Ok(false) };
            inbox.advance(next);
            self.arg = Some(bytes);
            return self.discard_arg(inbox, bounds);
        };

        let dropped = remaining.min(inbox.len());
        inbox.advance(dropped);
        self.arg = Some(remaining - dropped);

        match inbox.get(..2) {
            None => return Ok(false),
            Some(b"\r\n") => inbox.advance(2),
            Some(_) => return Err(FramingError::NoEnd),
        }

        self.args_left -= 1;
        self.arg = None;
        Ok(true)
    }

    /// The next command and its encoded size in bytes, or `None` if more input is needed. Skips empty commands.
    pub fn take(&mut self, inbox: &mut BytesMut, bounds: Bounds) -> Result<Option<(Args, usize)>, FramingError> {
        loop {
            if self.args_left == 0 && !self.parse_first_line(inbox, bounds)? {
                return Ok(None);
            }

            if self.args_left == 0 {
                // An inline command or an empty array.
                let line = inbox.split_to(std::mem::take(&mut self.offset)).freeze();
                let args = if line.starts_with(b"*") { Args::new() } else { inline::args(&line)? };
                if args.is_empty() {
                    continue;
                }
                return Ok(Some((args, line.len())));
            }

            while self.args_left > 0 {
                if !self.next_arg(inbox, bounds)? {
                    return Ok(None);
                }
            }

            let command = inbox.split_to(std::mem::take(&mut self.offset)).freeze();
            let args = self.args.drain(..).map(|arg| command.slice(arg)).collect();
            return Ok(Some((args, command.len())));
        }
    }

    /// Parses a command's first line. Returns false until it is complete.
    fn parse_first_line(&mut self, inbox: &[u8], bounds: Bounds) -> Result<bool, FramingError> {
        let Some(first) = inbox.first() else { return Ok(false) };
        if *first != b'*' {
            // The bytes before `offset` are known to contain no newline.
            let line_max = limits::RESP_LINE_BYTES_MAX.min(bounds.command_bytes);
            return match inbox.iter().take(line_max).skip(self.offset).position(|byte| *byte == b'\n') {
                Some(end) => {
                    self.offset += end + 1;
                    Ok(true)
                }
                None if inbox.len() >= line_max => Err(FramingError::Line),
                None => {
                    self.offset = inbox.len();
                    Ok(false)
                }
            };
        }

        let error = FramingError::Words { most: bounds.args };
        let Some((length, next)) = length(inbox, &error)? else { return Ok(false) };
        self.offset = next;
        // Empty and null arrays are skipped.
        self.args_left = usize::try_from(length.max(0)).ok().filter(|args_left| *args_left <= bounds.args).ok_or(error)?;
        Ok(true)
    }

    /// Parses one argument. Returns false until it is complete.
    fn next_arg(&mut self, inbox: &[u8], bounds: Bounds) -> Result<bool, FramingError> {
        let Some(bytes) = self.arg else {
            let Some((bytes, next)) = arg_header(&inbox[self.offset..], bounds.arg_bytes, bounds)? else { return Ok(false) };
            if self.offset + next + bytes > bounds.command_bytes {
                return Err(FramingError::CommandBytes { most: bounds.command_bytes });
            }
            self.offset += next;
            self.arg = Some(bytes);
            return self.next_arg(inbox, bounds);
        };

        let end = self.offset + bytes;
        if inbox.len() < end + 2 {
            return Ok(false);
        }
        if &inbox[end..end + 2] != b"\r\n" {
            return Err(FramingError::NoEnd);
        }

        self.args.push(self.offset..end);
        self.offset = end + 2;
        self.args_left -= 1;
        self.arg = None;
        Ok(true)
    }
}

/// Parses `$LENGTH`: the length, at most `length_max`, and the header's own size. `None` until the line is complete.
fn arg_header(bytes: &[u8], length_max: usize, bounds: Bounds) -> Result<Option<(usize, usize)>, FramingError> {
    match bytes.first() {
        None => return Ok(None),
        Some(b'$') => {}
        Some(found) => return Err(FramingError::NoWord { found: *found }),
    }
    let error = FramingError::WordBytes { most: bounds.arg_bytes };
    let Some((length, next)) = length(bytes, &error)? else { return Ok(None) };
    Ok(Some((usize::try_from(length).ok().filter(|length| *length <= length_max).ok_or(error)?, next)))
}

enum Line {
    /// The length without the terminator, and the offset of the next line.
    Ends(usize, usize),
    Unfinished,
    TooLong,
}

/// Finds the first line, which ends in `\n` or `\r\n`.
fn find_line(bytes: &[u8], bytes_max: usize) -> Line {
    match bytes.iter().take(bytes_max).position(|byte| *byte == b'\n') {
        Some(end) if end > 0 && bytes[end - 1] == b'\r' => Line::Ends(end - 1, end + 1),
        Some(end) => Line::Ends(end, end + 1),
        None if bytes.len() >= bytes_max => Line::TooLong,
        None => Line::Unfinished,
    }
}

/// Parses the number after the type byte and returns it with the next line's offset. `None` until the line is complete.
#[inline]
fn length(bytes: &[u8], error: &FramingError) -> Result<Option<(i64, usize)>, FramingError> {
    // The usual form: a few digits and CRLF.
    let mut number = 0;
    let mut end = 1;
    while end < 10
        && let Some(digit @ b'0'..=b'9') = bytes.get(end)
    {
        number = number * 10 + i64::from(digit - b'0');
        end += 1;
    }

    if end > 1 && bytes[end..].starts_with(b"\r\n") { Ok(Some((number, end + 2))) } else { unusual_length(bytes, error) }
}

#[cold]
fn unusual_length(bytes: &[u8], error: &FramingError) -> Result<Option<(i64, usize)>, FramingError> {
    match find_line(bytes, LENGTH_LINE_BYTES_MAX) {
        Line::Unfinished => Ok(None),
        Line::TooLong => Err(error.clone()),
        Line::Ends(end, next) => {
            let number = std::str::from_utf8(&bytes[1..end]).ok().and_then(|text| text.parse().ok());
            number.map(|number| Some((number, next))).ok_or_else(|| error.clone())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::{Config, TestRng, TestRunner};

    fn take_all(inbox: &mut BytesMut, framing: &mut Framing) -> Result<Vec<Vec<Vec<u8>>>, FramingError> {
        let mut parsed = Vec::new();
        while let Some((args, _)) = framing.take(inbox, Bounds::CLIENT)? {
            parsed.push(args.iter().map(|arg| arg.to_vec()).collect());
        }
        Ok(parsed)
    }

    fn parse(bytes: &[u8]) -> Result<Vec<Vec<Vec<u8>>>, FramingError> {
        take_all(&mut bytes.into(), &mut Framing::default())
    }

    fn encoded(command: &[Vec<u8>]) -> Vec<u8> {
        let mut out = format!("*{}\r\n", command.len()).into_bytes();
        for arg in command {
            out.extend(format!("${}\r\n", arg.len()).bytes());
            out.extend(arg);
            out.extend(b"\r\n");
        }
        out
    }

    #[test]
    fn commands_round_trip_under_any_fragmentation() {
        let config = Config { cases: 300, failure_persistence: None, ..Config::default() };
        let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(Default::default()));
        let arg = proptest::collection::vec(any::<u8>(), 0..40);
        let commands = proptest::collection::vec(proptest::collection::vec(arg, 1..6), 0..6);
        runner
            .run(&(commands, proptest::collection::vec(1_usize..50, 1..20)), |(commands, cuts)| {
                let bytes: Vec<u8> = commands.iter().flat_map(|command| encoded(command)).collect();
                let (mut inbox, mut framing, mut out, mut sent) = (BytesMut::new(), Framing::default(), Vec::new(), 0);
                for cut in cuts.iter().cycle() {
                    if sent == bytes.len() {
                        break;
                    }
                    let end = (sent + cut).min(bytes.len());
                    inbox.extend_from_slice(&bytes[sent..end]);
                    sent = end;
                    out.extend(take_all(&mut inbox, &mut framing).unwrap());
                }
                prop_assert_eq!(out, commands);
                prop_assert!(inbox.is_empty());
                Ok(())
            })
            .unwrap();
    }

    #[test]
    fn oversized_command_is_skipped_under_any_fragmentation() {
        let bounds = Bounds { args: 3, arg_bytes: 20, command_bytes: 60, discards: true };
        let arg = |lines| b"DEL k\r\n".repeat(lines);
        for (command, limit) in [
            (vec![arg(1); 4], FramingError::Words { most: 3 }),
            (vec![arg(1), arg(30), arg(0)], FramingError::WordBytes { most: 20 }),
            (vec![arg(2); 3], FramingError::CommandBytes { most: 60 }),
        ] {
            let bytes = [encoded(&command), b"PING\r\n".to_vec()].concat();
            for size in 1..=bytes.len() {
                let (mut inbox, mut framing, mut frames) = (BytesMut::new(), Framing::default(), Vec::new());
                for piece in bytes.chunks(size) {
                    inbox.extend_from_slice(piece);
                    frames.extend(std::iter::from_fn(|| framing.next_frame(&mut inbox, bounds).unwrap()));
                    assert!(inbox.len() <= bounds.command_bytes);
                }
                assert_eq!(frames, [Frame::Oversized(limit.clone()), Frame::Command(vec!["PING".into()].into(), 6)]);
            }
        }
    }

    #[test]
    fn arbitrary_input_does_not_panic() {
        let config = Config { cases: 2_000, failure_persistence: None, ..Config::default() };
        let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(Default::default()));
        let pieces = proptest::sample::select(vec![
            &b"*"[..],
            b"$",
            b"1",
            b"3",
            b"-1",
            b"\r\n",
            b"\r",
            b"\n",
            b"x",
            b"\"",
            b"'",
            b"\\",
            b" ",
            b"+9",
            b"99999999999999999999",
        ]);
        runner
            .run(&proptest::collection::vec(pieces, 0..12), |pieces| {
                let _ = parse(&pieces.concat());
                Ok(())
            })
            .unwrap();
    }

    #[test]
    fn inline_commands_parse_and_empty_commands_are_skipped() {
        let args = |texts: &[&str]| texts.iter().map(|text| text.as_bytes().to_vec()).collect::<Vec<_>>();
        assert_eq!(parse(b"PING\r\n\r\n*0\r\n*-1\r\nset a \"b c\"\n"), Ok(vec![args(&["PING"]), args(&["set", "a", "b c"])]));
        assert_eq!(parse(b"PIN"), Ok(vec![]));
        assert_eq!(parse(b"PING \"x\n"), Err(FramingError::Quotes));
        assert_eq!(parse(&vec![b'x'; limits::RESP_LINE_BYTES_MAX]), Err(FramingError::Line));
    }

    #[test]
    fn declared_lengths_are_validated_without_allocating() {
        let most = limits::RESP_ARGS_MAX;
        for header in ["*2147483647\r\n", "*131073\r\n", "*x\r\n", "*9999999999999999999999999999999\r\n", "*\r\n"] {
            assert_eq!(parse(header.as_bytes()), Err(FramingError::Words { most }), "{header}");
        }
        let most = limits::RESP_COMMAND_BYTES_MAX;
        for header in ["$16777217\r\n", "$-1\r\n", "$x\r\n", "$9223372036854775807\r\n", "$111111111111111111111111111111111111"] {
            assert_eq!(parse(format!("*1\r\n{header}").as_bytes()), Err(FramingError::WordBytes { most }), "{header}");
        }
        assert_eq!(parse(b"*1\r\n*1\r\n"), Err(FramingError::NoWord { found: b'*' }));
        assert_eq!(parse(b"*1\r\n$1\r\nabc"), Err(FramingError::NoEnd));
        // Maximum declared lengths without any payload.
        let (mut inbox, mut framing) = (BytesMut::from(&b"*131072\r\n$1048576\r\n"[..]), Framing::default());
        assert_eq!(framing.take(&mut inbox, Bounds::CLIENT), Ok(None));
        assert!(inbox.capacity() < 64 && !framing.args.spilled());
    }

    #[test]
    fn command_size_is_limited_more_strictly_before_authentication() {
        let arg = encoded(&[vec![b'x'; limits::VALUE_BYTES_MAX]]).split_off(4);
        let mut bytes = b"*17\r\n".to_vec();
        (0..17).for_each(|_| bytes.extend(&arg));
        assert_eq!(parse(&bytes), Err(FramingError::CommandBytes { most: limits::RESP_COMMAND_BYTES_MAX }));
        let unauthenticated =
            |bytes: &[u8]| Framing::default().take(&mut bytes.into(), Bounds::UNAUTHENTICATED).map(|parsed| parsed.is_some());
        assert_eq!(unauthenticated(b"*11\r\n"), Err(FramingError::Words { most: 10 }));
        assert_eq!(unauthenticated(b"*1\r\n$16385\r\n"), Err(FramingError::WordBytes { most: 16_384 }));
        assert_eq!(unauthenticated(b"*1\r\n$4\r\nPING\r\n"), Ok(true));
    }
}
