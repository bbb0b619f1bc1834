//! Parses bucket policies.

use super::request::unsupported;
use crate::ops::s3::{Code, Error, Pattern, Policy};
use serde_json::{Value, json};

const ACTIONS: [&str; 3] = ["s3:GetObject", "s3:ListBucket", "s3:GetBucketLocation"];

/// Parses a policy of this bucket whose statements allow anyone to get objects by name or prefix, or to list them.
///
/// # Errors
/// `NotImplemented` for any other policy, so that none is enforced in part. `MalformedPolicy` if it is none at all.
pub fn parse_policy(body: &[u8], bucket: &str) -> Result<Policy, Error> {
    let json: Value = serde_json::from_slice(body).map_err(|error| malformed(&error.to_string()))?;
    check_fields(&json, &["Version", "Id", "Statement"])?;

    let mut policy = Policy { text: String::from_utf8_lossy(body).into_owned(), ..Policy::default() };
    for statement in one_or_more(json.get("Statement").ok_or_else(|| malformed("it has no Statement"))?) {
        add_statement(&mut policy, statement, bucket)?;
    }
    Ok(policy)
}

fn add_statement(policy: &mut Policy, statement: &Value, bucket: &str) -> Result<(), Error> {
    check_fields(statement, &["Sid", "Effect", "Principal", "Action", "Resource", "Condition"])?;
    let anyone = [json!("*"), json!({ "AWS": "*" }), json!({ "AWS": ["*"] })];
    if statement["Effect"] != "Allow" || !anyone.contains(&statement["Principal"]) {
        return Err(unsupported("a statement other than Allow for the principal *"));
    }

    let actions = texts(statement, "Action")?;
    if let Some(action) = actions.iter().find(|action| !ACTIONS.contains(action)) {
        return Err(unsupported_action(action));
    }
    let prefixes = statement.get("Condition").map(parse_condition).transpose()?;
    if prefixes.is_some() && actions != ["s3:ListBucket"] {
        return Err(unsupported("a condition on an action other than s3:ListBucket"));
    }

    let mut names_bucket = false;
    for resource in texts(statement, "Resource")? {
        match parse_resource(resource, bucket)? {
            Some(_) if !actions.contains(&"s3:GetObject") => {}
            Some(Pattern::StartsWith(prefix)) => policy.readable.push(prefix),
            Some(Pattern::Equals(name)) => policy.readable_names.push(name),
            None => names_bucket = true,
        }
    }

    if names_bucket && actions.contains(&"s3:ListBucket") {
        match prefixes {
            Some(prefixes) => policy.listable.extend(prefixes),
            None => policy.is_listable = true,
        }
    }
    Ok(())
}

/// The names of a resource's objects, or `None` for the bucket itself.
fn parse_resource(resource: &str, bucket: &str) -> Result<Option<Pattern>, Error> {
    let rest = resource.strip_prefix("arn:aws:s3:::").and_then(|rest| rest.strip_prefix(bucket));
    if rest == Some("") {
        return Ok(None);
    }

    let names = rest.and_then(|rest| rest.strip_prefix('/')).ok_or_else(|| malformed("it names another bucket"))?;
    parse_wildcard(names).map(Some).ok_or_else(|| unsupported("a resource other than BUCKET, BUCKET/NAME or BUCKET/PREFIX*"))
}

/// The patterns of which a listing's prefix must match one.
fn parse_condition(condition: &Value) -> Result<Vec<Pattern>, Error> {
    check_fields(condition, &["StringEquals", "StringLike"])?;
    let (keys, has_wildcards) = match (condition.get("StringEquals"), condition.get("StringLike")) {
        (Some(keys), None) => (keys, false),
        (None, Some(keys)) => (keys, true),
        _ => return Err(unsupported("a condition without exactly one operator")),
    };
    check_fields(keys, &["s3:prefix"])?;

    let parse = |text: &str| {
        let pattern = if has_wildcards { parse_wildcard(text) } else { Some(Pattern::Equals(text.to_string())) };
        let has_variable = text.contains("${");
        match pattern {
            Some(pattern) if !has_variable => Ok(pattern),
            _ => Err(unsupported("an s3:prefix other than PREFIX or PREFIX*")),
        }
    };
    texts(keys, "s3:prefix")?.into_iter().map(parse).collect()
}

/// `None` if the text has a variable, or a wildcard other than a final `*`.
fn parse_wildcard(text: &str) -> Option<Pattern> {
    let prefix = text.strip_suffix('*');
    if prefix.unwrap_or(text).contains(['*', '?', '$']) {
        return None;
    }
    Some(prefix.map_or_else(|| Pattern::Equals(text.to_string()), |prefix| Pattern::StartsWith(prefix.to_string())))
}

/// True if an accepted policy lets anyone get the bucket's location. The stored form has no field for that.
pub(super) fn allows_location(policy: &Policy, bucket: &str) -> bool {
    let json: Value = serde_json::from_str(&policy.text).unwrap_or_default();
    let action = json!("s3:GetBucketLocation");
    let resource = json!(format!("arn:aws:s3:::{bucket}"));

    one_or_more(&json["Statement"]).iter().any(|statement| {
        one_or_more(&statement["Action"]).contains(&action) && one_or_more(&statement["Resource"]).contains(&resource)
    })
}

/// Setup scripts often run `mc anonymous set public`, which also allows writes, when they need only public reads.
fn unsupported_action(action: &str) -> Error {
    Code::NotImplemented.because(format!(
        "the action {action:.100} is not supported, and nothing was done: a policy can allow only anonymous reads ({}), as \
         `mc anonymous set download` does; for uploads without credentials, use presigned URLs",
        ACTIONS.join(", ")
    ))
}

fn malformed(reason: &str) -> Error {
    Code::MalformedPolicy.because(format!("the policy is invalid: {reason}"))
}

fn texts<'a>(object: &'a Value, field: &str) -> Result<Vec<&'a str>, Error> {
    let texts: Option<Vec<&str>> = one_or_more(&object[field]).iter().map(Value::as_str).collect();
    texts.ok_or_else(|| malformed(&format!("a statement has no valid {field}")))
}

fn one_or_more(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn check_fields(value: &Value, known: &[&str]) -> Result<(), Error> {
    let object = value.as_object().ok_or_else(|| Code::MalformedPolicy.because("a policy and its parts are JSON objects"))?;
    object
        .keys()
        .find(|name| !known.contains(&name.as_str()))
        .map_or(Ok(()), |name| Err(unsupported(format_args!("{name} in a policy"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(change: Value) -> Result<(Vec<String>, bool), Code> {
        let mut statement =
            json!({ "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::b/*" });
        statement.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
        let policy = parse_policy(json!({ "Statement": [statement] }).to_string().as_bytes(), "b").map_err(|error| error.code)?;
        Ok((policy.readable, policy.is_listable))
    }

    #[test]
    fn each_action_applies_only_to_its_kind_of_resource() {
        let both = json!(["arn:aws:s3:::b", "arn:aws:s3:::b/img/*"]);
        assert_eq!(parse(json!({})), Ok((vec!["".into()], false)));
        assert_eq!(parse(json!({ "Resource": both })), Ok((vec!["img/".into()], false)));
        assert_eq!(parse(json!({ "Resource": both, "Action": ["s3:ListBucket"] })), Ok((vec![], true)));
    }

    #[test]
    fn a_name_is_stored_apart_from_the_prefixes_as_specified() {
        const STORED: &str = r#"{"text":"…","readable":["img/"],"readable_names":["a.txt"],"is_listable":false}"#;
        assert!(include_str!("../../../spec/storage-format.md").contains(STORED));

        let resources = ["arn:aws:s3:::b/a.txt", "arn:aws:s3:::b/img/*"];
        let document = json!({ "Statement": [
            { "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": resources },
            { "Effect": "Allow", "Principal": "*", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::b/secret" },
        ] });
        let policy = Policy { text: "…".into(), ..parse_policy(document.to_string().as_bytes(), "b").unwrap() };
        assert_eq!(serde_json::to_string(&policy).unwrap(), STORED);
        assert_eq!(serde_json::from_str::<Policy>(STORED).unwrap(), policy);
    }

    #[test]
    fn a_policy_is_enforced_entirely_or_refused() {
        for change in [
            json!({ "Effect": "Deny" }),
            json!({ "Principal": { "AWS": "arn:aws:iam::1:root" } }),
            json!({ "Action": "s3:*" }),
            json!({ "Condition": {} }),
            json!({ "Condition": { "StringLike": { "s3:prefix": "a*" } } }),
            json!({ "Action": "s3:ListBucket", "Condition": { "StringLike": { "s3:prefix": "*/a" } } }),
            json!({ "Action": "s3:ListBucket", "Condition": { "StringNotLike": { "s3:prefix": "a*" } } }),
            json!({ "Action": "s3:ListBucket", "Condition": { "StringEquals": { "s3:prefix": "a", "s3:delimiter": "/" } } }),
            json!({ "Resource": "arn:aws:s3:::b/*.png" }),
            json!({ "Resource": "arn:aws:s3:::b/a?.png" }),
            json!({ "Resource": "arn:aws:s3:::b/${aws:username}/*" }),
        ] {
            assert_eq!(parse(change.clone()), Err(Code::NotImplemented), "{change}");
        }
        assert_eq!(parse(json!({ "Resource": "arn:aws:s3:::bb/*" })), Err(Code::MalformedPolicy));
    }
}
