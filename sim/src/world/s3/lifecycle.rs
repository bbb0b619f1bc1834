//! Tags and expiry, which race with the other requests for an object.

use super::Client;
use crate::linearizability::register::{Condition, Outcome, Request};
use henge::unstable::s3::{Code, Error, Expiration, Filter, LifecycleRule, Tags};

/// The bucket's rule selects the objects with these tags.
fn expiring_tags() -> Tags {
    let mut tags = Tags::default();
    tags.insert("state".into(), "obsolete".into()).expect("the tag is valid");
    tags
}

impl Client {
    /// The tagging is not recorded, so the key's history fails its check if this changes or revives any contents.
    pub(super) async fn tag(&self, name: &str, is_expiring: bool) -> Result<(), Error> {
        let tags = if is_expiring { expiring_tags() } else { Tags::default() };
        self.bucket.set_tags(name.as_bytes(), &tags).await?;
        self.task.effect(|world| world.stats.s3_taggings += 1);
        Ok(())
    }

    /// Examines an object as a lifecycle pass does. If the bucket has no rule yet, sets that instead.
    pub(super) async fn expire(&self, name: &str) -> Result<(), Error> {
        if self.bucket.configuration().lifecycle.is_none() {
            let filter = Filter { tags: expiring_tags(), ..Filter::default() };
            let rule = LifecycleRule { id: "rule".into(), is_enabled: true, filter, expiration: Expiration::Date(0) };
            return self.bucket.set_lifecycle(vec![rule]).await;
        }

        let call = self.invoke(name, Request::Delete(Condition::Present));
        let result = self.bucket.expire(name.as_bytes()).await;
        match &result {
            Ok(true) => {
                self.reply(name, call, Outcome::Applied);
                self.task.effect(|world| world.stats.s3_expiries += 1);
            }
            Err(error) if error.code == Code::InternalError => {}
            Ok(false) | Err(_) => self.reply(name, call, Outcome::Refused),
        }
        result.map(drop)
    }
}
