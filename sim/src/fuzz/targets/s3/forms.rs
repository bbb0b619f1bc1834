//! Form uploads, and their policies.

use super::super::{lines, no_fix_up, no_structure};
use super::rejected;
use crate::fuzz::{Outcome, Probe, Target, outcome_class};
use bytes::Bytes;
use henge::unstable::s3::{Error, Fields, FormPolicy, FormReader};
use henge::unstable::server::Source;
use serde_json::Value;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

const FORMS: [&str; 2] = [
    "--B\r\nContent-Disposition: form-data; name=file\r\n\r\nthe text of a file,\r\n--which has\r\n-more than one line\r\r\n--B--",
    "preamble\r\n--B\r\nContent-Disposition: form-data; name=\"Key\"\r\n\r\nuploads/${filename}\r\n\
     --B\r\nContent-Disposition: form-data; name=\"file\"; filename=\"C:\\größe.txt\"\r\nContent-Type: text/plain\r\n\r\ndata\r\n\
     --B\r\nContent-Disposition: form-data; name=\"submit\"\r\n\r\nUpload\r\n--B--\r\n",
];

const POLICIES: &str = r#"{"expiration":"2030-01-31T12:00:00Z","conditions":[{"bucket":"b"},{"key":"uploads/of/one/user/in/one/month/a name that the user has chosen.png"}]}
{"expiration":"2030-01-31T12:00:00.000Z","conditions":[["eq","$bucket","b"],["starts-with","$Content-Type","image/"],["content-length-range",1,"1048576"],{"success_action_redirect":"https://example.org/uploads/done"}]}
{"expiration":"2030-01-31T12:00:00Z","conditions":[{"bucket":"b",},["starts-with","$key","prices/in/\$/of/one/shop/[a,]\v"], ],}"#;

pub(super) fn targets() -> Vec<Target> {
    vec![
        Target {
            name: "s3-forms",
            seeds: || FORMS.map(Vec::from).into(),
            dictionary: &[b"\r\n", b"\r\n--B", b"\r\n--B--", b"\r\n\r\n", b"; name=file", b"; filename=", b"${filename}", b"\\\""],
            fix_up: no_fix_up,
            mutate_structure: no_structure,
            check: check_form,
            // File names may add 32 KiB to a string that grows.
            memory_max: |bytes| 131_072 + 32 * bytes,
        },
        Target {
            name: "s3-form-policies",
            seeds: || lines(POLICIES),
            dictionary: &[b"[],", b"{},", b"null", b"-1", b"1e99", b"$", b"+00:00", b"[\"content-length-range\",0,5],"],
            fix_up: no_fix_up,
            mutate_structure: no_structure,
            check: check_policy,
            // Five bytes make a JSON object, whose first node has room for eleven members.
            memory_max: |bytes| 4_096 + 160 * bytes,
        },
    ]
}

struct Pieces<'a>(std::slice::Chunks<'a, u8>);

impl Source for Pieces<'_> {
    async fn next(&mut self) -> std::io::Result<Option<Bytes>> {
        Ok(self.0.next().map(Bytes::copy_from_slice))
    }
}

fn read_form(input: &[u8], piece_bytes: usize) -> Result<(Fields, Vec<u8>), Error> {
    let read = pin!(async {
        let (fields, mut reader) = FormReader::open("multipart/form-data; boundary=B", Pieces(input.chunks(piece_bytes))).await?;
        let mut file = Vec::new();
        while let Some(piece) = reader.next_piece().await? {
            file.extend_from_slice(&piece);
        }
        Ok((fields, file))
    });

    match read.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("the reader waits although its body does not"),
    }
}

/// An accepted form is complete, has its file verbatim, and does not depend on how it arrives.
fn check_form(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let form = match probe.decode(|| read_form(input, 1 + input.len() % 16)) {
        Ok(form) => form,
        Err(error) => return Ok(rejected(&error)),
    };

    let (fields, file) = &form;
    let contains = |part: &[u8]| input.windows(part.len()).any(|window| window == part);
    let is_sound = contains(&[b"\r\n\r\n", &file[..], b"\r\n--B"].concat())
        && contains(b"\r\n--B--")
        && read_form(input, input.len()).as_ref() == Ok(&form);
    let class = outcome_class("form", &[fields.len(), file.len()]);
    if is_sound { Ok(Outcome::Accepted(class)) } else { Err(format!("it was accepted as {form:?}")) }
}

/// An accepted policy keeps every condition, and expires.
fn check_policy(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let policy = match probe.decode(|| FormPolicy::parse(input)) {
        Ok(policy) => policy,
        Err(error) => return Ok(rejected(&error)),
    };
    let strict = FormPolicy::strict_json(input);
    let json: Value = serde_json::from_slice(&strict).map_err(|error| format!("invalid JSON was accepted: {error}"))?;
    if serde_json::from_slice::<Value>(input).is_ok() && strict != input {
        return Err("valid JSON was changed".into());
    }

    let mut on_fields = 0;
    let mut is_sound = policy.check(&Fields::new(), "b", u64::MAX).is_err();
    for condition in json["conditions"].as_array().into_iter().flatten() {
        if condition[0].as_str().is_some_and(|operator| operator.eq_ignore_ascii_case("content-length-range")) {
            is_sound &= condition[1].as_u64().is_none_or(|bytes| *policy.lengths.start() >= bytes);
            is_sound &= condition[2].as_u64().is_none_or(|bytes| *policy.lengths.end() <= bytes);
        } else {
            on_fields += condition.as_object().map_or(1, |pairs| pairs.len());
        }
    }

    if !is_sound || policy.conditions.len() < on_fields {
        return Err(format!("it was accepted as {policy:?}"));
    }
    Ok(Outcome::Accepted(outcome_class("form policy", &[on_fields, input.len()])))
}
