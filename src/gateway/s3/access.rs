//! Public reads of a bucket, by a canned ACL or by a policy. All other rights come from tokens.

use super::headers::{check_object_acl, has_acl};
use super::policy::parse_policy;
use super::request::{Request, unsupported};
use super::response::{Answer, document, empty, no_content, owner};
use super::routes::Call;
use super::xml::Xml;
use crate::auth::Action;
use crate::limits::s3::CONFIGURATION_BYTES_MAX;
use crate::ops::s3::{Code, Error};
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;

/// Takes a bucket's canned ACL, and returns whether it is the public one.
pub(super) fn take_public_acl(request: &mut Request) -> Result<Option<bool>, Error> {
    match request.take_header("x-amz-acl").as_deref() {
        None | Some("") => Ok(None),
        Some("private" | "bucket-owner-full-control" | "bucket-owner-read") => Ok(Some(false)),
        Some("public-read") => Ok(Some(true)),
        Some(other) => Err(unsupported(format_args!("the ACL {other}"))),
    }
}

/// The error for a request to give a bucket the ACL `public-read`.
///
/// On Amazon S3 that ACL allows only listing, and each object has its own. henge stores no ACL with an object, so it could not keep
/// the private ones private.
pub(super) fn public_acl_refused() -> Error {
    Code::NotImplemented.because("an ACL cannot make a bucket public; allow s3:GetObject or s3:ListBucket in the bucket's policy")
}

pub(super) async fn put_acl(call: &mut Call<'_>) -> Answer {
    let is_public = take_public_acl(&mut call.request)?;
    let body = call.document(CONFIGURATION_BYTES_MAX).await?;
    let is_public = match is_public {
        Some(is_public) if body.is_empty() => is_public,
        _ => return Err(unsupported("an ACL other than private")),
    };

    let bucket = call.bucket().await?;
    call.client.principal().authorize(Action::Write(&bucket.key(b"")))?;
    if !is_public {
        bucket.configure(|configuration| configuration.is_public = false).await?;
    } else if !bucket.configuration().is_public {
        return Err(public_acl_refused());
    }
    Ok(empty())
}

/// Changes nothing, but accepts an ACL that agrees with the bucket.
pub(super) async fn put_object_acl(call: &mut Call<'_>) -> Answer {
    let bucket = call.bucket().await?;
    call.client.principal().authorize(Action::Write(&bucket.key(&call.request.name)))?;

    check_object_acl(&call.request, bucket.configuration())?;
    // A put discards this ACL, but here success would claim that the object has been published.
    if has_acl(&call.request, "public-read") && !bucket.configuration().is_publicly_readable(&call.request.name) {
        return Err(Code::NotImplemented.because("an ACL cannot make an object public; allow s3:GetObject in the bucket's policy"));
    }

    let is_canned = call.request.headers.contains_key("x-amz-acl");
    call.request.take_version()?;
    if !call.document(CONFIGURATION_BYTES_MAX).await?.is_empty() || !is_canned {
        return Err(unsupported("an ACL other than private and public-read"));
    }

    bucket.get_undated(&call.request.name).await.map(|_| empty())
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
    call.bucket().await?.set_policy(&policy).await.map(|()| no_content())
}

pub(super) async fn get_policy(call: &mut Call<'_>) -> Answer {
    call.request.finish()?;
    let policy = call.known_bucket().await?.configuration().policy.clone();
    let policy = policy.ok_or_else(|| Code::NoSuchBucketPolicy.because("the bucket has no policy"))?;
    Ok(([(CONTENT_TYPE, "application/json")], policy.text).into_response())
}
