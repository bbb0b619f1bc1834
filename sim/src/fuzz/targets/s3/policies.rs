//! Bucket policies.

use super::super::{lines, no_fix_up, no_structure};
use super::rejected;
use crate::fuzz::{Outcome, Probe, Target, outcome_class};
use henge::unstable::s3::{Pattern, parse_policy};
use serde_json::Value;

const BUCKET_ARN: &str = "arn:aws:s3:::b";

const POLICIES: &str = r#"{"Statement":[]}
{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::b/pictures/of/2024/*"}}
{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":["arn:aws:s3:::b/a.txt","arn:aws:s3:::b/a/*"]}}
{"Id":"any text that a tool has put here","Statement":[{"Sid":"list","Effect":"Allow","Principal":{"AWS":["*"]},"Action":["s3:ListBucket","s3:GetBucketLocation"],"Resource":["arn:aws:s3:::b","arn:aws:s3:::b/a/*"]}]}
{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:ListBucket","Resource":"arn:aws:s3:::b","Condition":{"StringLike":{"s3:prefix":["","pictures/of/2024/*"]}}}}
{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":{"AWS":"*"},"Action":["s3:GetObject"],"Resource":["arn:aws:s3:::b","arn:aws:s3:::b/*"]}]}"#;

#[rustfmt::skip]
const DICTIONARY: &[&[u8]] = &[
    b"Deny", b"\"Condition\":{},", b"\"NotResource\":\"*\",", b"\"s3:*\",", b"\"arn:aws:s3:::bb/*\",", b"*", b"?", b"${aws:userid}",
    b"\\u002a", b"[]", b"null", b"StringEquals",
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

fn has(object: &Value, field: &str, text: &str) -> bool {
    items(&object[field]).contains(&text.into())
}

/// An accepted policy has no exceptions, and grants only what one of its statements does.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let policy = match probe.decode(|| parse_policy(input, "b")) {
        Ok(policy) => policy,
        Err(error) => return Ok(rejected(&error)),
    };
    let json: Value = serde_json::from_slice(input).map_err(|error| format!("invalid JSON was accepted: {error}"))?;
    let statements = items(&json["Statement"]);
    let is_unrestricted = |statement: &Value| {
        let restrictions = ["NotAction", "NotPrincipal", "NotResource"];
        statement["Effect"] == "Allow" && restrictions.iter().all(|name| statement.get(name).is_none())
    };
    let grants = |action: &str, resource: &str| {
        let mut unconditional = statements.iter().filter(|statement| statement.get("Condition").is_none());
        unconditional.any(|statement| has(statement, "Action", action) && has(statement, "Resource", resource))
    };
    let grants_listing = |operator: &str, prefix: &str| {
        statements.iter().any(|statement| {
            has(statement, "Action", "s3:ListBucket") && has(&statement["Condition"][operator], "s3:prefix", prefix)
        })
    };
    let is_granted = |pattern: &Pattern| match pattern {
        Pattern::Equals(prefix) => grants_listing("StringEquals", prefix) || grants_listing("StringLike", prefix),
        Pattern::StartsWith(prefix) => grants_listing("StringLike", &format!("{prefix}*")),
    };

    let is_sound = policy.text.as_bytes() == input
        && statements.iter().all(is_unrestricted)
        && policy.is_listable == grants("s3:ListBucket", BUCKET_ARN)
        && policy.listable.iter().all(is_granted)
        && policy.readable_names.iter().all(|name| grants("s3:GetObject", &format!("{BUCKET_ARN}/{name}")))
        && policy.readable.iter().all(|prefix| grants("s3:GetObject", &format!("{BUCKET_ARN}/{prefix}*")));
    let class = outcome_class("policy", &[statements.len(), policy.readable.len(), policy.is_listable.into()]);
    if is_sound { Ok(Outcome::Accepted(class)) } else { Err(format!("it was accepted as {policy:?}")) }
}
