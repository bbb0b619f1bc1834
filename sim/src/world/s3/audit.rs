//! The object oracle for S3, after healing: every history passes, every visible object is whole, and nothing else takes space.

use super::{Client, key_of};
use crate::linearizability::register::Condition;
use crate::oracle::Violation;
use crate::world::World;
use crate::world::objects::object_key;
use crate::world::tasks::Task;
use henge::unstable::ring::PartitionId;
use henge::unstable::s3::Error;

impl World {
    /// Audits the objects and deletes them. The audit of large objects follows, and must find no internal key.
    pub(in crate::world) fn finish_s3(&mut self) {
        if self.plan.s3.is_none() {
            return;
        }
        self.wait_until("every S3 request has ended", |world| world.s3.clients.iter().all(Option::is_none));
        self.audit("every S3 object can be read", read_all);
        self.audit("only visible S3 objects have chunks and records, and no upload has a table", async |task: Task| {
            let names = task.query(|world| world.s3_names()).await;
            let others = task.query(|world| world.plan.objects.map_or(0, |plan| plan.keys)).await;
            task.finds_no_garbage(names.iter().map(|name| key_of(name)).chain((0..others).map(object_key))).await
        });
        self.audit("every S3 object can still be read", read_all);
        self.audit("every S3 object can be deleted", async |task| {
            let client = Client::connect(task).await?;
            for name in client.task.query(|world| world.s3_names()).await {
                client.delete(&name, Condition::Always).await?;
            }
            Ok::<_, Error>(true)
        });
        self.check_s3_histories(|world, partition| !world.has_lost_majority(partition));
    }

    /// Checks the histories so far in the selected partitions.
    pub(in crate::world) fn check_s3_histories(&mut self, is_selected: impl Fn(&World, PartitionId) -> bool) {
        for (name, history) in &self.s3.records.clone().borrow().histories {
            if is_selected(self, self.partition_of(&key_of(name)))
                && let Err(problem) = history.check()
            {
                self.violations
                    .push(Violation::new("object", format!("the history of the S3 object {name}: {problem:?}{history}")));
            }
        }
    }

    fn s3_names(&self) -> Vec<String> {
        self.s3.records.borrow().histories.keys().cloned().collect()
    }
}

async fn read_all(task: Task) -> Result<bool, Error> {
    let (names, client) = (task.query(|world| world.s3_names()).await, Client::connect(task).await?);
    for name in &names {
        client.get(name, 0..u64::MAX).await?;
    }
    client.list("", &names, 4).await.map(|()| true)
}
