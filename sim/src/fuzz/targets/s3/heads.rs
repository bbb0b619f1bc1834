//! The signed head of a GET. An input is its target, and then a line `NAME:VALUE` for each header.

use super::super::no_fix_up;
use super::rejected;
use crate::fuzz::{Outcome, Probe, Target, outcome_class};
use crate::http_message::Request;
use crate::rng::SimRng;
use crate::s3_signature::Credentials;
use henge::unstable::s3::{Error, check_request_head};
use percent_encoding::percent_decode;
use std::sync::LazyLock;
use std::time::{Duration, UNIX_EPOCH};

const SECRET: &str = "the secret of the fuzzer";
const NOW_MS: u64 = 1_700_000_000_000;
/// Of a presigned URL. It exceeds the skew that a signature in a header may have.
const LIFETIME_SECONDS: u64 = 3_600;
/// Parameters and a header that every kind of signature covers.
const PARAMETERS: [&str; 2] = ["response-content-type", "versionId"];
const HEADER: &str = "x-amz-meta-note";

#[rustfmt::skip]
const DICTIONARY: &[&[u8]] = &[
    b"%", b"%2F", b"%ff", b"%0A", b"+", b"&", b"=", b";", b",", b"/../", b"&versionId=1", b"&X-Amz-Algorithm=", b"&AWSAccessKeyId=",
    b"&x-amz-meta-note=1", b"\nx-amz-meta-note:1", b"\nx-amz-date:", b"\ndate:Tue, 14 Nov 2023 22:13:20 GMT", b"99991231T235960Z",
    b"18446744073709551615", b"\xc3\xa4", b"other.", b"s3.", b".localhost", b":7701",
];

static SEEDS: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
    let credentials = Credentials { access_key: "fuzzer".into(), secret: SECRET.into() };
    let get = |path| Request { time: UNIX_EPOCH + Duration::from_millis(NOW_MS), ..Request::for_path("GET", path) };
    let detailed = get("/bucket/größe + 100%/a").parameter(PARAMETERS[0], "text/plain; a").parameter(PARAMETERS[1], "null");
    let sign = |head: Request| {
        let presigned = head.clone().presigned(&credentials, LIFETIME_SECONDS);
        [presigned, head.clone().presigned_v2(&credentials, LIFETIME_SECONDS), head.signed(&credentials)]
    };
    let write = |head: Request| {
        let head = head.header("user-agent", "a header that no signature covers, so that some mutations leave it valid");
        let headers: String = head.headers.iter().map(|(name, value)| format!("\n{name}:{value}")).collect();
        (head.target + &headers).into_bytes()
    };

    let by_path = [get("/bucket/key"), detailed.header(HEADER, "a note")].into_iter().flat_map(sign);
    let by_host = get("/name").header("host", "shop.localhost").signed(&credentials);
    by_path.chain([by_host]).map(write).collect()
});

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "s3-heads",
        seeds: || SEEDS.clone(),
        dictionary: DICTIONARY,
        fix_up: no_fix_up,
        mutate_structure,
        check,
        // Two bytes make a parameter of 48, which is copied to be sorted. Vectors grow.
        memory_max: |bytes| 8_192 + 128 * bytes,
    }]
}

/// Removes or swaps headers or parameters, or adds one from the other input.
fn mutate_structure(input: &mut Vec<u8>, other: &[u8], rng: &mut SimRng) {
    let separator = *rng.pick(b"\n&");
    let [mut own, foreign] = [&input[..], other].map(|head| Vec::from_iter(head.split(|byte| *byte == separator)));
    let [first, second] = [(); 2].map(|()| rng.below(own.len() as u64) as usize);
    match rng.below(3) {
        0 => drop(own.remove(first)),
        1 => own.swap(first, second),
        _ => own.insert(first + 1, *rng.pick(&foreign)),
    }
    *input = own.join(&separator);
}

fn split(text: &[u8], separator: u8) -> (&[u8], &[u8]) {
    text.iter().position(|byte| *byte == separator).map_or((text, &[]), |at| (&text[..at], &text[at + 1..]))
}

struct Input<'a> {
    target: &'a [u8],
    headers: Vec<(&'a [u8], &'a [u8])>,
}

/// The parts of a request that a signature must protect.
#[derive(PartialEq, Debug)]
struct Meaning {
    /// `BUCKET/NAME`, in either style of address.
    path: Vec<u8>,
    /// All values of each of `PARAMETERS`.
    parameters: [Vec<Vec<u8>>; 2],
    /// The words of `HEADER`, which may also come as a parameter.
    note: Vec<Vec<u8>>,
}

impl Input<'_> {
    fn parse(input: &[u8]) -> Input<'_> {
        let mut lines = input.split(|byte| *byte == b'\n');
        Input { target: lines.next().unwrap_or_default(), headers: lines.map(|line| split(line, b':')).collect() }
    }

    fn is_signed(&self, secret: &str, now_ms: u64) -> Result<bool, Error> {
        check_request_head(self.target, &self.headers, secret, now_ms)
    }

    /// The bucket in a well-formed host.
    fn virtual_bucket(&self) -> Option<String> {
        let hosts = Vec::from_iter(self.headers.iter().filter(|(name, _)| name.eq_ignore_ascii_case(b"host")));
        let [(_, host)] = hosts[..] else { return None };
        let (name, port) = split(host, b':');
        let is_name = name.iter().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(byte));
        if !is_name || !port.iter().all(u8::is_ascii_digit) {
            return None;
        }

        let name = String::from_utf8_lossy(name).to_ascii_lowercase();
        let labels = name.strip_suffix('.').unwrap_or(&name).strip_suffix(".localhost")?;
        let bucket = labels.strip_suffix(".s3").unwrap_or(labels);
        (labels != "s3" && !bucket.is_empty()).then(|| bucket.to_string())
    }

    fn meaning(&self) -> Meaning {
        let (path, query) = split(split(self.target, b'#').0, b'?');
        // A target may be a whole URL.
        let path = if path.starts_with(b"/") { path } else { path.splitn(4, |byte| *byte == b'/').last().unwrap_or_default() };
        let query: Vec<u8> = query.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
        let values = |wanted: &str| -> Vec<Vec<u8>> {
            let pairs = query.split(|byte| *byte == b'&').map(|pair| split(pair, b'='));
            pairs
                .filter(|(name, _)| percent_decode(name).eq(wanted.bytes()))
                .map(|(_, value)| percent_decode(value).collect())
                .collect()
        };
        let headers = self.headers.iter().filter(|(name, _)| name.eq_ignore_ascii_case(HEADER.as_bytes()));
        let mut notes: Vec<Vec<u8>> = headers.map(|(_, value)| value.to_vec()).collect();
        if notes.is_empty() {
            notes = values(HEADER);
        }
        let words = notes.iter().flat_map(|note| note.split(u8::is_ascii_whitespace)).filter(|word| !word.is_empty());
        let root = self.virtual_bucket().map(|bucket| bucket + "/").unwrap_or_default();
        Meaning {
            path: root.bytes().chain(percent_decode(path.strip_prefix(b"/").unwrap_or(path))).collect(),
            parameters: PARAMETERS.map(values),
            note: words.map(Vec::from).collect(),
        }
    }
}

/// Mutations cannot forge a signature: an authenticated head means the same as a seed, needs the secret, and expires.
/// An anonymous one counts as rejected, so that a seed is accepted only if its signature is.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let head = Input::parse(input);
    match probe.decode(|| head.is_signed(SECRET, NOW_MS)) {
        Ok(true) => {}
        Ok(false) => return Ok(Outcome::Rejected(outcome_class("anonymous", &[]))),
        Err(error) => return Ok(rejected(&error)),
    }
    if head.is_signed("another secret", NOW_MS).is_ok() {
        return Err("it is also accepted with another secret".into());
    }
    if head.is_signed(SECRET, NOW_MS + LIFETIME_SECONDS * 1_000).is_ok() {
        return Err("it does not expire".into());
    }
    let meaning = head.meaning();
    if !SEEDS.iter().any(|seed| Input::parse(seed).meaning() == meaning) {
        return Err(format!("nobody has signed {meaning:?}"));
    }
    Ok(Outcome::Accepted(outcome_class("signed", &[head.target.len(), head.headers.len()])))
}
