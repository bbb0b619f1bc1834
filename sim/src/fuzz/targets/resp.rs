//! RESP target: multibulk and inline commands.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{no_fix_up, no_structure};
use bytes::BytesMut;
use henge::unstable::gateway::resp::framing::{Bounds, Frame, Framing};

/// Huge lengths, terminators, quotes and escapes.
const DICTIONARY: &[&[u8]] = &[
    b"*",
    b"$",
    b"*2\r\n",
    b"*131072\r\n",
    b"*2147483647\r\n",
    b"*131073\r\n",
    b"$1048577\r\n",
    b"*-1\r\n",
    b"$0\r\n\r\n",
    b"$-1\r\n",
    b"$1048576\r\n",
    b"$9223372036854775807\r\n",
    b"$+1\r\n",
    b"$01\r\n",
    b"\r\n",
    b"\n",
    b"\"",
    b"'",
    b"\\x00",
    b"\\n",
    b"\\",
    b" ",
];

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "resp",
        seeds,
        dictionary: DICTIONARY,
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        // The input buffer grows by doubling. An inline argument takes two bytes of input and about a hundred in memory; a
        // multibulk argument takes six bytes of input, a range and a slice.
        memory_max: |bytes| 2_048 + 128 * bytes,
    }]
}

/// Streams prefixed with a byte that seeds the chunking and selects authenticated or unauthenticated limits.
fn seeds() -> Vec<Vec<u8>> {
    let streams: [&[u8]; 9] = [
        b"*3\r\n$3\r\nSET\r\n$4\r\nname\r\n$3\r\nAda\r\n*2\r\n$3\r\nGET\r\n$4\r\nname\r\n",
        b"*1\r\n$4\r\nPING\r\n",
        b"PING\r\n\r\nset a \"b \\x41\\n c\" 'd\\'e'\n*0\r\n*-1\r\nQUIT\r\n",
        b"*2\r\n$4\r\nECHO\r\n$0\r\n\r\n",
        b"*5\r\n$4\r\nSADD\r\n$1\r\ns\r\n$1\r\n1\r\n$1\r\n2\r\n$1\r\n3\r\n",
        b"*2\r\n$4\r\nAUTH\r\n$16\r\nan open sesame 1\r\n",
        b"*131073\r\n$3\r\nDEL\r\n$1\r\na\r\n$1048577\r\nabc",
        b"*17\r\n$3\r\nDEL\r\n",
        b"\"\" \"\"\n",
    ];
    streams.iter().zip(0_u8..).map(|(stream, seed)| [&[seed][..], stream].concat()).collect()
}

/// The parsed commands and any protocol error.
type Parsed = (Vec<Vec<Vec<u8>>>, Option<String>);

fn parse_stream(stream: &[u8], bounds: Bounds, mut chunk: impl FnMut() -> usize, probe: &mut Probe) -> Parsed {
    let (mut inbox, mut framing, mut rest, mut commands) = (BytesMut::new(), Framing::default(), stream, Vec::new());
    loop {
        loop {
            match probe.decode(|| framing.next_frame(&mut inbox, bounds)) {
                Ok(Some(Frame::Oversized(limit))) => commands.push(vec![limit.to_string().into_bytes()]),
                Ok(Some(Frame::Command(args, _))) => commands.push(args.iter().map(|arg| arg.to_vec()).collect()),
                Ok(None) => break,
                Err(error) => return (commands, Some(error.to_string())),
            }
        }
        if rest.is_empty() {
            return (commands, None);
        }
        let (chunk, later) = rest.split_at(chunk().clamp(1, rest.len()));
        inbox.extend_from_slice(chunk);
        rest = later;
    }
}

/// Checks that chunking does not affect parsing and that the commands round-trip as multibulk arrays.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let Some((&seed, stream)) = input.split_first() else { return Ok(Outcome::Rejected(0)) };
    let bounds = if seed & 128 == 0 { Bounds::CLIENT } else { Bounds::UNAUTHENTICATED };
    let (commands, error) = parse_stream(stream, bounds, || usize::MAX, probe);
    let mut rng = u32::from(seed) + 1;
    let chunked = parse_stream(
        stream,
        bounds,
        || {
            rng = rng.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (rng >> 26) as usize
        },
        probe,
    );
    let whole = (commands, error);
    if whole != chunked {
        return Err(format!("chunking changes the parse: {whole:?} versus {chunked:?}"));
    }
    let (commands, error) = whole;
    let mut written = Vec::new();
    for command in &commands {
        written.extend(format!("*{}\r\n", command.len()).bytes());
        for arg in command {
            written.extend(format!("${}\r\n", arg.len()).bytes());
            written.extend(arg);
            written.extend(b"\r\n");
        }
    }
    let round_tripped = parse_stream(&written, Bounds::CLIENT, || usize::MAX, probe);
    if round_tripped != (commands.clone(), None) {
        return Err(format!("{commands:?} round-trips to {round_tripped:?}"));
    }
    let class = outcome_class(error.as_deref().unwrap_or("whole"), &[commands.len(), commands.iter().map(Vec::len).sum()]);
    Ok(if error.is_some() { Outcome::Rejected(class) } else { Outcome::Accepted(class) })
}
