//! Three clients at once create a fresh key with `If-None-Match`, and then read it.

use super::bucket::{Bucket, path};
use super::objects::{Condition, Write};
use super::race::Race;
use super::register::{INITIAL_ID, Read};
use crate::chaos::applications::client::Client;
use crate::chaos::applications::outcome::Failure;
use crate::chaos::applications::updates::Version;
use crate::chaos::applications::{Application, Shared, Task};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(in crate::chaos::applications) struct Races {
    bucket: Arc<Bucket>,
    tag: String,
    /// By path.
    races: Shared<BTreeMap<String, Race>>,
}

impl Races {
    pub fn new(bucket: Arc<Bucket>, key: &str) -> Races {
        Races { bucket, tag: key.to_string(), races: Shared::default() }
    }

    fn record(&self, path: &str, change: impl FnOnce(&mut Race)) {
        change(self.races.lock().entry(path.to_string()).or_default());
    }

    async fn compete(&self, client: &mut Client, path: &str) -> Result<(), Failure> {
        let version = Version { amount: 0, update: client.unique() };
        let Write { call, result } = self.bucket.put(client, path, version, Condition::Absent).await;
        self.record(path, |race| {
            race.history.writes.insert(version.update, call);
            race.losers.extend((result == Ok(false)).then_some(call));
        });
        result?;
        self.read(client, path).await
    }

    async fn compete_as_rival(&self, mut rival: Client, path: &str) {
        if let Err(failure) = self.compete(&mut rival, path).await {
            rival.recover(failure);
        }
    }

    async fn read(&self, client: &mut Client, path: &str) -> Result<(), Failure> {
        let sent = client.now();
        let found = self.bucket.get(client, path).await?.map_or(INITIAL_ID, |object| object.version.update);
        self.record(path, |race| race.history.reads.push(Read { peer: client.peer, sent, ended: client.now(), found }));
        Ok(())
    }
}

impl Application for Races {
    fn prepare<'a>(&'a self, client: &'a mut Client) -> Task<'a, ()> {
        Box::pin(self.bucket.create(client))
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> Task<'a, ()> {
        Box::pin(async move {
            client.disconnect();
            let path = path(&self.tag, client.unique());
            let [second, third] = [(); 2].map(|()| self.compete_as_rival(client.rival(), &path));
            tokio::join!(self.compete(client, &path), second, third).0
        })
    }

    fn is_costly(&self) -> bool {
        true
    }

    fn check<'a>(&'a self, client: &'a mut Client) -> Task<'a, Vec<String>> {
        Box::pin(async move {
            let paths: Vec<String> = self.races.lock().keys().cloned().collect();
            let mut violations = Vec::new();
            for path in paths {
                self.read(client, &path).await?;
                violations.extend(self.races.lock()[&path].check().iter().map(|violation| format!("{path}: {violation}")));
            }
            Ok(violations)
        })
    }

    fn history(&self) -> String {
        self.races.lock().iter().map(|(path, race)| format!("{path}: {race:?}\n")).collect()
    }
}
