//! The features through the Rust client. Documents stay JSON text, as they do for the other interfaces.

use crate::{Feature, Interface, Result, Target};
use henge::message::{Expiry, KeyOperation, Mutation};
use henge::{Comparison, Db, ScanEntries};
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

pub struct RustClient(pub Db);

impl Interface for RustClient {
    const NAME: &str = "Rust";

    async fn run(&mut self, feature: Feature, Target { prefix, key, json }: &Target<'_>) -> Result<usize> {
        let db = &self.0;
        match feature {
            Feature::Scan => return count(db.scan(prefix).values()).await,
            Feature::Query => return count(db.scan(prefix).filter("group", Comparison::Equal, 3).values()).await,
            Feature::Feed => return list_feed(db, prefix).await,
            Feature::Get => _ = db.get(key).await?.ok_or("the key is missing")?,
            Feature::GetField => _ = db.get(key).path("status").await?.ok_or("the field is missing")?,
            Feature::Put => db.put_json(key, serde_json::from_str::<&RawValue>(json)?).await?,
            Feature::Patch => db.patch(key, "owner", "ada").await?,
            Feature::Update => _ = db.patch(key, "owner", "bob").when(r#"status="open""#).returning::<IgnoredAny>().await?,
            Feature::Append => db.append(key, "notes", "seen").await?,
            Feature::Increment => _ = db.client().increment(key.clone().into(), "views", 1).await?,
            Feature::Transact => {
                let merge = |patch: &'static str| KeyOperation::new(key.clone()).then(Mutation::Merge(patch.into(), Expiry::Keep));
                db.transact([merge(r#"{"owner":"eve"}"#), merge(r#"{"seen":true}"#)]).await?;
            }
            Feature::Delete => db.delete(key).await?,
        }
        Ok(0)
    }
}

async fn count(mut entries: ScanEntries<henge::Bytes>) -> Result<usize> {
    let mut count = 0;
    while entries.next().await?.is_some() {
        count += 1;
    }
    Ok(count)
}

async fn list_feed(db: &Db, prefix: &str) -> Result<usize> {
    let mut changes = db.changes(prefix);
    let mut count = 0;
    loop {
        let page = changes.next().await?;
        count += page.events.len();
        if page.as_of_ms.is_some() {
            return Ok(count);
        }
    }
}
