//! Creates, lists, describes and deletes buckets.

use super::access::{public_acl_refused, take_public_acl};
use super::list::take_limit;
use super::policy::allows_location;
use super::response::{Answer, document, empty, iso_time, no_content, owner, set_header};
use super::routes::Call;
use super::tags::take_tag_elements;
use super::xml::{Element, Xml};
use crate::auth::Action;
use crate::limits::s3::CONFIGURATION_BYTES_MAX;
use crate::ops::s3::{Code, Configuration, ListQuery};

pub(super) async fn list(call: &mut Call<'_>) -> Answer {
    call.client.principal().authorize(Action::Locate(b""))?;
    let request = &mut call.request;
    // Without a limit, clients expect all buckets at once.
    let is_paged = request.parameter("max-buckets").is_some();
    let prefix = request.take_parameter("prefix");
    let after = request.take_parameter("continuation-token").unwrap_or_default();
    let limit = take_limit(request, "max-buckets")?;
    // Every bucket is in every region.
    request.take_parameter("bucket-region");
    request.finish()?;

    // Only visible buckets count towards a page, whose length and marker would otherwise tell of the others. One more than the
    // limit shows whether it is the last.
    let mut query = ListQuery {
        prefix: prefix.clone().unwrap_or_default().into(),
        after: after.into(),
        limit: limit + 1,
        ..ListQuery::default()
    };
    let wanted = if is_paged { limit } else { usize::MAX };
    let mut buckets = Vec::new();
    while buckets.len() <= wanted {
        let page = call.app.buckets.list(&call.client, &query).await?;
        buckets.extend(page.entries);
        let Some(next) = page.next else { break };
        query.after = next;
    }

    let is_truncated = buckets.len() > wanted;
    buckets.truncate(wanted);
    let next = if is_truncated { buckets.last().map(|(name, _)| String::from_utf8_lossy(name)) } else { None };

    let mut xml = Xml::new("ListAllMyBucketsResult");
    xml.group("Owner", owner).group("Buckets", |xml| {
        for (name, created_ms) in &buckets {
            xml.group("Bucket", |xml| {
                xml.field("Name", String::from_utf8_lossy(name)).field("CreationDate", iso_time(*created_ms))
            });
        }
        xml
    });
    xml.optional("ContinuationToken", next).optional("Prefix", prefix);
    Ok(document(xml))
}

pub(super) async fn create(call: &mut Call<'_>) -> Answer {
    let mut settings = Configuration::default();
    let is_public = take_public_acl(&mut call.request)?.unwrap_or(false);

    let body = call.document(CONFIGURATION_BYTES_MAX).await?;
    if !body.is_empty() {
        let mut configuration = Element::parse(&body, "CreateBucketConfiguration")?;
        configuration.take("LocationConstraint")?;
        if let Some(mut tags) = configuration.take_group("Tags")? {
            settings.tags = take_tag_elements(&mut tags)?;
            tags.finish()?;
        }
        configuration.finish()?;
    }

    if is_public {
        // rclone sends its objects' ACL with the CreateBucket that precedes an upload, and needs to hear that the bucket exists.
        call.app.buckets.check_absent(&call.client, &call.request.bucket).await?;
        return Err(public_acl_refused());
    }

    call.app.buckets.create(&call.client, &call.request.bucket, settings).await?;
    let mut response = empty();
    set_header(&mut response, "location", format!("/{}", call.request.bucket));
    Ok(response)
}

pub(super) async fn head(call: &mut Call<'_>) -> Answer {
    call.request.finish()?;
    if !call.bucket().await?.configuration().is_publicly_listable(b"") {
        call.known_bucket().await?;
    }
    let mut response = empty();
    set_header(&mut response, "x-amz-bucket-region", "us-east-1");
    Ok(response)
}

pub(super) async fn get_location(call: &mut Call<'_>) -> Answer {
    call.request.finish()?;
    let bucket = call.bucket().await?;
    if !bucket.configuration().policy.as_ref().is_some_and(|policy| allows_location(policy, bucket.name())) {
        call.known_bucket().await?;
    }

    // An empty one means us-east-1. Signatures may name any region.
    Ok(document(Xml::new("LocationConstraint")))
}

pub(super) async fn delete(call: &mut Call<'_>) -> Answer {
    call.request.finish()?;
    call.bucket().await?.delete().await.map(|()| no_content())
}

/// Changes a bucket's configuration, for a request without a body.
pub(super) async fn configure(call: &mut Call<'_>, change: fn(&mut Configuration)) -> Answer {
    call.request.finish()?;
    call.bucket().await?.configure(change).await.map(|()| no_content())
}

/// Reads a setting that is the same for all buckets, because it cannot be changed.
pub(super) async fn get_fixed(call: &mut Call<'_>, subresource: &str) -> Answer {
    call.request.finish()?;
    call.known_bucket().await?;
    let absent = match subresource {
        "versioning" => return Ok(document(Xml::new("VersioningConfiguration"))),
        "object-lock" => Code::ObjectLockConfigurationNotFoundError,
        _ => Code::ServerSideEncryptionConfigurationNotFoundError,
    };
    Err(absent.because(format!("no bucket has a configuration for {subresource}")))
}
