//! Public reads of a bucket, by a canned ACL or by a policy. All other rights come from tokens.

use super::request::{Request, unsupported};
use super::response::{Answer, document, empty, no_content, owner};
use super::routes::Call;
use super::xml::Xml;
use crate::limits::s3::CONFIGURATION_BYTES_MAX;
use crate::ops::s3::{Code, Error, Policy};
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use serde_json::{Value, json};

/// Takes a bucket's canned ACL, and returns whether it is the public one.
pub(super) fn take_public_acl(request: &mut Request) -> Result<Option<bool>, Error> {
    match request.take_header("x-amz-acl").as_deref() {
        None | Some("") => Ok(None),
        Some("private" | "bucket-owner-full-control" | "bucket-owner-read") => Ok(Some(false)),
        Some("public-read") => Ok(Some(true)),
        Some(other) => Err(unsupported(format_args!("the ACL {other}"))),
    }
}

pub(super) async fn put_acl(call: &mut Call<'_>) -> Answer {
    let is_public = take_public_acl(&mut call.request)?;
    let body = call.document(CONFIGURATION_BYTES_MAX).await?;
    let is_public =
        is_public.filter(|_| body.is_empty()).ok_or_else(|| unsupported("an ACL other than private and public-read"))?;
    call.bucket().await?.configure(|configuration| configuration.is_public = is_public).await.map(|()| empty())
}

/// An object has the ACL of its bucket.
pub(super) async fn get_acl(call: &mut Call<'_>) -> Answer {
    const GRANTEE: &str = "Grantee xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:type=";
    call.request.take_version()?;
    call.request.finish()?;
    let bucket = call.known_bucket().await?;
    if !call.request.name.is_empty() {
        bucket.get_undated(&call.request.name).await?;
    }
    let mut xml = Xml::new("AccessControlPolicy");
    xml.group("Owner", owner).group("AccessControlList", |xml| {
        if bucket.configuration().is_public {
            xml.group("Grant", |xml| {
                xml.group(&format!("{GRANTEE}\"Group\""), |xml| xml.field("URI", "http://acs.amazonaws.com/groups/global/AllUsers"))
                    .field("Permission", "READ")
            });
        }
        xml.group("Grant", |xml| xml.group(&format!("{GRANTEE}\"CanonicalUser\""), owner).field("Permission", "FULL_CONTROL"))
    });
    Ok(document(xml))
}

pub(super) async fn put_policy(call: &mut Call<'_>) -> Answer {
    // No policy can take rights away.
    call.request.take_header("x-amz-confirm-remove-self-bucket-access");
    let body = call.document(CONFIGURATION_BYTES_MAX).await?;
    let policy = parse_policy(&body, &call.request.bucket)?;
    call.bucket().await?.configure(|configuration| configuration.policy = Some(policy.clone())).await.map(|()| no_content())
}

pub(super) async fn get_policy(call: &mut Call<'_>) -> Answer {
    call.request.finish()?;
    let policy = call.known_bucket().await?.configuration().policy.clone();
    let policy = policy.ok_or_else(|| Code::NoSuchBucketPolicy.because("the bucket has no policy"))?;
    Ok(([(CONTENT_TYPE, "application/json")], policy.text).into_response())
}

/// Parses a policy of this bucket whose statements allow anyone to get objects by prefix, or to list the bucket.
///
/// # Errors
/// `NotImplemented` for any other policy, so that none is enforced in part. `MalformedPolicy` if it is none at all.
pub fn parse_policy(body: &[u8], bucket: &str) -> Result<Policy, Error> {
    let malformed = |reason: &str| Code::MalformedPolicy.because(format!("the policy is invalid: {reason}"));
    let json: Value = serde_json::from_slice(body).map_err(|error| malformed(&error.to_string()))?;
    let mut policy = Policy { text: String::from_utf8_lossy(body).into_owned(), ..Policy::default() };
    check_fields(&json, &["Version", "Id", "Statement"])?;
    for statement in one_or_more(json.get("Statement").ok_or_else(|| malformed("it has no Statement"))?) {
        check_fields(statement, &["Sid", "Effect", "Principal", "Action", "Resource"])?;
        let anyone = [json!("*"), json!({ "AWS": "*" }), json!({ "AWS": ["*"] })];
        if statement["Effect"] != "Allow" || !anyone.contains(&statement["Principal"]) {
            return Err(unsupported("a statement other than Allow for the principal *"));
        }
        let texts = |field: &str| {
            let texts: Option<Vec<&str>> = one_or_more(&statement[field]).iter().map(Value::as_str).collect();
            texts.ok_or_else(|| malformed(&format!("a statement has no valid {field}")))
        };
        let actions = texts("Action")?;
        if let Some(action) =
            actions.iter().find(|action| !["s3:GetObject", "s3:ListBucket", "s3:GetBucketLocation"].contains(action))
        {
            return Err(unsupported(format_args!("the action {action}")));
        }
        for resource in texts("Resource")? {
            let rest = resource.strip_prefix("arn:aws:s3:::").and_then(|rest| rest.strip_prefix(bucket));
            let rest =
                rest.filter(|rest| rest.is_empty() || rest.starts_with('/')).ok_or_else(|| malformed("it names another bucket"))?;
            match rest.strip_prefix('/').map(|pattern| pattern.strip_suffix('*').filter(|prefix| !prefix.contains(['*', '?', '$'])))
            {
                None => policy.is_listable |= actions.contains(&"s3:ListBucket"),
                Some(Some(prefix)) => policy.readable.extend(actions.contains(&"s3:GetObject").then(|| prefix.to_string())),
                Some(None) => return Err(unsupported("a resource other than BUCKET or BUCKET/PREFIX*")),
            }
        }
    }
    Ok(policy)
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

fn one_or_more(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn check_fields(value: &Value, known: &[&str]) -> Result<(), Error> {
    let object = value.as_object().ok_or_else(|| Code::MalformedPolicy.because("a policy and its statements are JSON objects"))?;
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
    fn a_policy_is_enforced_entirely_or_refused() {
        for change in [
            json!({ "Effect": "Deny" }),
            json!({ "Principal": { "AWS": "arn:aws:iam::1:root" } }),
            json!({ "Action": "s3:*" }),
            json!({ "Condition": {} }),
            json!({ "Resource": "arn:aws:s3:::b/*.png" }),
            json!({ "Resource": "arn:aws:s3:::b/${aws:username}/*" }),
        ] {
            assert_eq!(parse(change.clone()), Err(Code::NotImplemented), "{change}");
        }
        assert_eq!(parse(json!({ "Resource": "arn:aws:s3:::bb/*" })), Err(Code::MalformedPolicy));
    }
}
