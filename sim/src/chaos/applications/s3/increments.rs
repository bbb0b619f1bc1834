//! A counter in one object: a GET, and then a write with `If-Match`.

use super::INITIAL;
use super::bucket::{Bucket, path};
use super::objects::{Condition, Object, Write};
use crate::chaos::applications::client::Client;
use crate::chaos::applications::outcome::Failure;
use crate::chaos::applications::updates::{Change, History, Read, Update};
use crate::chaos::applications::{Application, Shared, Task};
use std::sync::Arc;

pub(in crate::chaos::applications) struct Increments {
    bucket: Arc<Bucket>,
    path: String,
    history: Shared<History>,
}

impl Increments {
    pub fn new(bucket: Arc<Bucket>, key: &str) -> Increments {
        Increments { bucket, path: path(key, "counter"), history: Shared::default() }
    }

    async fn read(&self, client: &mut Client) -> Result<Object, Failure> {
        let sent = client.now();
        let object = self.bucket.get_existing(client, &self.path).await?;
        self.history.lock().reads.push(Read { peer: client.peer, sent, versions: [(0, object.version)].into() });
        Ok(object)
    }
}

impl Application for Increments {
    fn prepare<'a>(&'a self, client: &'a mut Client) -> Task<'a, ()> {
        Box::pin(self.bucket.initialize(client, &self.path))
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> Task<'a, ()> {
        Box::pin(async move {
            client.disconnect();
            let found = self.read(client).await?;
            let change = Change::new(0, found.version, 1, client.unique());
            let Write { call, result } = self.bucket.put(client, &self.path, change.written, Condition::Matches(&found.etag)).await;
            self.history.lock().updates.push(Update { changes: vec![change], call });
            result.map(drop)
        })
    }

    fn check<'a>(&'a self, client: &'a mut Client) -> Task<'a, Vec<String>> {
        Box::pin(async move {
            let last = self.read(client).await?.version;
            Ok(self.history.lock().check(INITIAL, &[last]))
        })
    }

    fn history(&self) -> String {
        self.history.lock().to_text()
    }
}
