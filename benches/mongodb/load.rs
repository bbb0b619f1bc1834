//! The load generator of `queries.py`: sends prepared requests to henge or MongoDB in a closed loop, with a thread and a connection
//! for each client. Prints one line of JSON, or exits with 1 at the first wrong response.
//!
//! It uses only the standard library, so that `rustc` alone builds it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Barrier;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

const USAGE: &str = "usage: query_load http|op_msg ADDRESS[,ADDRESS...] FILE tickets=N|count=N|written=N CLIENTS SECONDS FIRST";
/// Occurs once in each ticket. Counting it is the same work in JSON and in BSON, which parsing is not.
const TICKET_MARK: &[u8] = b"@example.org";
/// Occurs once for each document that a batch has put.
const PUT_MARK: &[u8] = b"\"status\":201";
/// Replaced by the number of the request, so that each put has a new key.
const PLACEHOLDER: &[u8] = b"############";
/// Long enough to catch only hangs.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The header of an `OP_MSG`, after its length: two ids, the opcode, the flags, and the kind of the section.
const OP_MSG_HEADER_BYTES: usize = 17;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[derive(Clone, Copy)]
enum Protocol {
    Http,
    OpMsg,
}

#[derive(Clone, Copy, Debug)]
enum Expected {
    Tickets(usize),
    Count(usize),
    Written(usize),
}

struct Load {
    protocol: Protocol,
    expected: Expected,
    requests: Vec<Vec<u8>>,
    next_number: AtomicUsize,
    duration: Duration,
    start: Barrier,
}

struct Client<'a> {
    load: &'a Load,
    stream: BufReader<TcpStream>,
    request: Vec<u8>,
    line: String,
    body: Vec<u8>,
}

/// When one request was sent, and when its response had been checked.
struct Exchange {
    sent_at: Instant,
    done_at: Instant,
}

impl Client<'_> {
    fn run(load: &Load, address: &str) -> Result<Vec<Exchange>> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let stream = BufReader::with_capacity(64 << 10, stream);
        let mut client = Client { load, stream, request: Vec::new(), line: String::new(), body: Vec::new() };

        // The first request is not timed, since the server sets up the connection during it.
        client.exchange()?;
        load.start.wait();

        let end = Instant::now() + load.duration;
        let mut exchanges = vec![client.exchange()?];
        while Instant::now() < end {
            exchanges.push(client.exchange()?);
        }
        Ok(exchanges)
    }

    fn exchange(&mut self) -> Result<Exchange> {
        let number = self.load.next_number.fetch_add(1, Ordering::Relaxed);
        self.request.clone_from(&self.load.requests[number % self.load.requests.len()]);
        let mut end = 0;
        while let Some(rest) = after(&self.request[end..], PLACEHOLDER) {
            end = self.request.len() - rest.len();
            let width = PLACEHOLDER.len();
            write!(&mut self.request[end - width..end], "{number:0width$}")?;
        }

        let sent_at = Instant::now();
        self.stream.get_mut().write_all(&self.request)?;
        let is_success = match self.load.protocol {
            Protocol::Http => self.read_http()?,
            Protocol::OpMsg => self.read_op_msg()?,
        };
        if !(is_success && self.has_expected_body()) {
            return Err(self.mismatch(is_success).into());
        }
        Ok(Exchange { sent_at, done_at: Instant::now() })
    }

    /// Reads a response into `body`, and returns whether its status is one of success.
    fn read_http(&mut self) -> Result<bool> {
        let status = self.read_line()?;
        let is_success = status.starts_with("HTTP/1.1 2");

        let mut length = status.starts_with("HTTP/1.1 204 ").then_some(0);
        while let Some((name, value)) = self.read_line()?.split_once(':') {
            if name.eq_ignore_ascii_case("content-length") {
                length = Some(value.trim().parse()?);
            }
        }
        self.read_body(length.ok_or("a response has no Content-Length")?)?;
        Ok(is_success)
    }

    /// Reads a reply into `body`, and returns whether it has `ok: 1`.
    fn read_op_msg(&mut self) -> Result<bool> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        self.read_body((u32::from_le_bytes(length) as usize).saturating_sub(length.len()))?;
        Ok(self.reply_field("ok") == Some(&1f64.to_le_bytes()))
    }

    fn read_line(&mut self) -> Result<&str> {
        self.line.clear();
        match self.stream.read_line(&mut self.line)? {
            0 => Err("the server closed the connection".into()),
            _ => Ok(&self.line),
        }
    }

    fn read_body(&mut self, length: usize) -> Result<()> {
        self.body.resize(length, 0);
        Ok(self.stream.read_exact(&mut self.body)?)
    }

    fn has_expected_body(&self) -> bool {
        match self.load.expected {
            Expected::Tickets(tickets) => marks_in(&self.body, TICKET_MARK) == tickets,
            Expected::Count(count) => self.count() == Some(count),
            Expected::Written(count) => self.written() == Some(count),
        }
    }

    fn mismatch(&self, is_success: bool) -> String {
        let expected = self.load.expected;
        let actual = match expected {
            Expected::Tickets(_) if is_success => format!("{} tickets", marks_in(&self.body, TICKET_MARK)),
            Expected::Count(_) if is_success => format!("the count {:?}", self.count()),
            Expected::Written(_) if is_success => format!("{:?} writes", self.written()),
            _ => "another status".to_owned(),
        };
        format!("expected {expected:?}, but got {actual}\nrequest: {}\nresponse: {}", excerpt(&self.request), excerpt(&self.body))
    }

    fn count(&self) -> Option<usize> {
        match self.load.protocol {
            Protocol::Http => str::from_utf8(after(&self.body, b"\"count\":")?).ok()?.split([',', '}']).next()?.parse().ok(),
            Protocol::OpMsg => length_at(self.reply_field("n")?),
        }
    }

    fn written(&self) -> Option<usize> {
        match self.load.protocol {
            Protocol::Http if self.body.is_empty() => Some(1),
            Protocol::Http => Some(marks_in(&self.body, PUT_MARK)),
            Protocol::OpMsg => self.count(),
        }
    }

    /// The value of a field at the top level of a BSON reply. The search ends at a type that precedes neither `ok` nor `n`.
    fn reply_field(&self, name: &str) -> Option<&[u8]> {
        let mut elements = self.body.get(OP_MSG_HEADER_BYTES + 4..)?;
        loop {
            let (kind, named) = elements.split_first()?;
            let rest = after(named, b"\0")?;
            let (value, later) = rest.split_at_checked(match kind {
                // A double, a 64-bit integer
                0x01 | 0x12 => 8,
                // A document
                0x03 => length_at(rest)?,
                // An object id
                0x07 => 12,
                // A 32-bit integer
                0x10 => 4,
                _ => return None,
            })?;
            if named[..named.len() - rest.len() - 1] == *name.as_bytes() {
                return Some(value);
            }
            elements = later;
        }
    }
}

/// The bytes after the first occurrence of `pattern`.
fn after<'a>(mut bytes: &'a [u8], pattern: &[u8]) -> Option<&'a [u8]> {
    // `skip_until` compares a word at a time, unlike a search of `windows`.
    while bytes.skip_until(pattern[0]).ok()? > 0 {
        if let Some(rest) = bytes.strip_prefix(&pattern[1..]) {
            return Some(rest);
        }
    }
    None
}

fn marks_in(body: &[u8], mark: &[u8]) -> usize {
    std::iter::successors(after(body, mark), |rest| after(rest, mark)).count()
}

fn length_at(bytes: &[u8]) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.first_chunk()?) as usize)
}

fn excerpt(bytes: &[u8]) -> String {
    bytes[..bytes.len().min(500)].escape_ascii().to_string()
}

/// In the file, each request follows its length, which is a little-endian `u32`.
fn read_requests(path: &str) -> Result<Vec<Vec<u8>>> {
    let file = std::fs::read(path).map_err(|error| format!("{path}: {error}"))?;
    let mut rest = file.as_slice();
    let mut requests = Vec::new();
    while let Some(length) = length_at(rest) {
        let (request, later) = rest[4..].split_at_checked(length).ok_or_else(|| format!("{path} is cut off"))?;
        requests.push(request.to_vec());
        rest = later;
    }
    if requests.is_empty() { Err(format!("{path} has no requests").into()) } else { Ok(requests) }
}

fn report(exchanges: &[Exchange], next_number: usize) -> Option<String> {
    let started_at = exchanges.iter().map(|exchange| exchange.sent_at).min()?;
    let ended_at = exchanges.iter().map(|exchange| exchange.done_at).max()?;
    let per_second = exchanges.len() as f64 / (ended_at - started_at).as_secs_f64();

    let mut latencies: Vec<_> = exchanges.iter().map(|exchange| exchange.done_at - exchange.sent_at).collect();
    latencies.sort_unstable();
    let p99_ms = 1e3 * latencies[latencies.len() * 99 / 100].as_secs_f64();
    Some(format!(r#"{{"per_second":{per_second},"p99_ms":{p99_ms},"next_number":{next_number}}}"#))
}

fn run() -> Result<String> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [protocol, addresses, path, expected, clients, seconds, first] = arguments.as_slice() else { return Err(USAGE.into()) };
    let clients = clients.parse()?;
    let load = &Load {
        protocol: match protocol.as_str() {
            "http" => Protocol::Http,
            "op_msg" => Protocol::OpMsg,
            _ => return Err(USAGE.into()),
        },
        expected: match expected.split_once('=') {
            Some(("tickets", tickets)) => Expected::Tickets(tickets.parse()?),
            Some(("count", count)) => Expected::Count(count.parse()?),
            Some(("written", count)) => Expected::Written(count.parse()?),
            _ => return Err(USAGE.into()),
        },
        requests: read_requests(path)?,
        next_number: AtomicUsize::new(first.parse()?),
        duration: Duration::try_from_secs_f64(seconds.parse()?)?,
        start: Barrier::new(clients),
    };

    let exchanges: Vec<_> = std::thread::scope(|scope| {
        // A failed client ends the process, since the others may be waiting for it at the barrier.
        let spawn = |address| scope.spawn(move || Client::run(load, address).unwrap_or_else(|error| fail(&*error)));
        let threads: Vec<_> = addresses.split(',').cycle().take(clients).map(spawn).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("no client panics")).collect()
    });
    Ok(report(&exchanges, load.next_number.load(Ordering::Relaxed)).ok_or("CLIENTS must be positive")?)
}

fn fail(error: &dyn std::error::Error) -> ! {
    // The lock is never released, so only the first failure is printed.
    let _stderr = std::io::stderr().lock();
    eprintln!("{error}");
    std::process::exit(1)
}

fn main() {
    println!("{}", run().unwrap_or_else(|error| fail(&*error)));
}
