//! Runs the lifecycle passes beside the listener.

use crate::ops::s3::{Bucket, Expirer, PageReport};
use crate::server::LocalClient;
use crate::system::wall_ms;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The buckets in which requests on any thread have found a pass to be due.
#[derive(Clone, Default)]
pub(super) struct DueBuckets(Arc<Mutex<BTreeSet<String>>>);

impl DueBuckets {
    /// Called after each request, which covers new rules, restored buckets, and passes whose peer has stopped.
    pub fn observe(&self, bucket: &Bucket<LocalClient>) {
        if bucket.configuration().lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.needs_pass(wall_ms())) {
            self.names().insert(bucket.name().to_string());
        }
    }

    fn names(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs until the peer stops.
pub(super) async fn expire_objects(client: LocalClient, due: DueBuckets) {
    let take_due = || std::mem::take(&mut *due.names());
    tokio::select! {
        biased;
        () = client.stopping() => {}
        () = Expirer::new(client.clone()).run(take_due, log) => {}
    }
}

fn log(bucket: &str, PageReport { examined, deleted, failure }: &PageReport) {
    if *deleted > 0 {
        tracing::info!(bucket, examined, deleted, "lifecycle rules expired objects or uploads");
    }
    if let Some(error) = failure {
        tracing::warn!(bucket, %error, "a lifecycle pass is delayed");
    }
}
