//! Bucket policies.

use super::super::{lines, no_fix_up, no_structure};
use super::rejected;
use crate::fuzz::{Outcome, Probe, Target, outcome_class};
use henge::unstable::s3::parse_policy;
use serde_json::Value;

const BUCKET_ARN: &str = "arn:aws:s3:::b";

const POLICIES: &str = r#"{"Statement":[]}
{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::b/pictures/of/2024/*"}}
{"Id":"any text that a tool has put here","Statement":[{"Sid":"list","Effect":"Allow","Principal":{"AWS":["*"]},"Action":["s3:ListBucket","s3:GetBucketLocation"],"Resource":["arn:aws:s3:::b","arn:aws:s3:::b/a/*"]}]}
{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":{"AWS":"*"},"Action":["s3:GetObject"],"Resource":["arn:aws:s3:::b","arn:aws:s3:::b/*"]}]}"#;

#[rustfmt::skip]
const DICTIONARY: &[&[u8]] = &[
    b"Deny", b"\"Condition\":{},", b"\"NotResource\":\"*\",", b"\"s3:*\",", b"\"arn:aws:s3:::bb/*\",", b"*", b"?", b"${aws:userid}",
    b"\\u002a", b"[]", b"null",
];

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "s3-policies",
        seeds: || lines(POLICIES),
        dictionary: DICTIONARY,
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        // Five bytes make a JSON object, whose first node has room for eleven members.
        memory_max: |bytes| 4_096 + 160 * bytes,
    }]
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// An accepted policy has nothing that restricts it, and grants only what one of its statements does.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let policy = match probe.decode(|| parse_policy(input, "b")) {
        Ok(policy) => policy,
        Err(error) => return Ok(rejected(&error)),
    };
    let json: Value = serde_json::from_slice(input).map_err(|error| format!("invalid JSON was accepted: {error}"))?;
    let statements = items(&json["Statement"]);
    let is_unrestricted = |statement: &Value| {
        let restrictions = ["Condition", "NotAction", "NotPrincipal", "NotResource"];
        statement["Effect"] == "Allow" && restrictions.iter().all(|name| statement.get(name).is_none())
    };
    let grants = |action: &str, resource: &str| {
        let has = |statement: &Value, field: &str, text: &str| items(&statement[field]).contains(&text.into());
        statements.iter().any(|statement| has(statement, "Action", action) && has(statement, "Resource", resource))
    };
    let is_sound = policy.text.as_bytes() == input
        && statements.iter().all(is_unrestricted)
        && policy.is_listable == grants("s3:ListBucket", BUCKET_ARN)
        && policy.readable.iter().all(|prefix| grants("s3:GetObject", &format!("{BUCKET_ARN}/{prefix}*")));
    let class = outcome_class("policy", &[statements.len(), policy.readable.len(), policy.is_listable.into()]);
    if is_sound { Ok(Outcome::Accepted(class)) } else { Err(format!("it was accepted as {policy:?}")) }
}
