//! Clients that overwrite and read one object, without conditions.

use super::bucket::{Bucket, path};
use super::objects::{Condition, Write};
use super::register::{History, Read};
use crate::chaos::applications::client::Client;
use crate::chaos::applications::outcome::Failure;
use crate::chaos::applications::updates::Version;
use crate::chaos::applications::{Application, Shared, Task, lines};
use std::sync::Arc;

/// The share of steps that write.
const WRITE_SHARE: f64 = 0.4;

pub(in crate::chaos::applications) struct Overwrites {
    bucket: Arc<Bucket>,
    path: String,
    history: Shared<History>,
}

impl Overwrites {
    pub fn new(bucket: Arc<Bucket>, key: &str) -> Overwrites {
        Overwrites { bucket, path: path(key, "object"), history: Shared::default() }
    }

    async fn read(&self, client: &mut Client) -> Result<(), Failure> {
        let sent = client.now();
        let found = self.bucket.get_existing(client, &self.path).await?.version.update;
        self.history.lock().reads.push(Read { peer: client.peer, sent, ended: client.now(), found });
        Ok(())
    }

    async fn write(&self, client: &mut Client) -> Result<(), Failure> {
        let version = Version { amount: 0, update: client.unique() };
        let Write { call, result } = self.bucket.put(client, &self.path, version, Condition::None).await;
        self.history.lock().writes.insert(version.update, call);
        result.map(drop)
    }
}

impl Application for Overwrites {
    fn prepare<'a>(&'a self, client: &'a mut Client) -> Task<'a, ()> {
        Box::pin(self.bucket.initialize(client, &self.path))
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> Task<'a, ()> {
        Box::pin(async move {
            client.disconnect();
            if client.rng.chance(WRITE_SHARE) { self.write(client).await } else { self.read(client).await }
        })
    }

    fn check<'a>(&'a self, client: &'a mut Client) -> Task<'a, Vec<String>> {
        Box::pin(async move {
            self.read(client).await?;
            Ok(self.history.lock().check())
        })
    }

    fn history(&self) -> String {
        let history = self.history.lock();
        lines(&Vec::from_iter(&history.writes)) + &lines(&history.reads)
    }
}
