//! A job queue at the serial port. Each client both pushes and fetches jobs.

use super::client::Client;
use super::outcome::{Call, Failure};
use super::resp::Reply;
use super::{Application, Shared, Task, lines};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Twice the time after which an unconfirmed pop returns to its queue.
const RETURN_TIMEOUT: Duration = Duration::from_secs(20);

/// How workers take a job.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Fetch {
    /// With BLPOP, like Sidekiq. After a fault a job may arrive twice, or out of order.
    Pop,
    /// With BLMOVE to another list, which gets each job once and in order.
    Move,
}

pub(super) struct Queue {
    key: String,
    fetch: Fetch,
    /// By job.
    pushes: Shared<BTreeMap<u64, Call>>,
    fetches: Shared<Vec<(u64, Call)>>,
}

impl Queue {
    pub fn new(key: &str, fetch: Fetch) -> Queue {
        Queue { key: key.to_string(), fetch, pushes: Shared::default(), fetches: Shared::default() }
    }

    async fn push(&self, client: &mut Client) -> Result<(), Failure> {
        let job = client.unique();
        let start = client.start();
        let result = client.serial_command(&format!("RPUSH {} {job}", self.key)).await.and_then(Reply::integer).map(|_| true);
        self.pushes.lock().insert(job, client.end_write(start, &result));
        result.map(drop)
    }

    /// Returns false if the queue stays empty.
    async fn take(&self, client: &mut Client) -> Result<bool, Failure> {
        let key = &self.key;
        let command = match self.fetch {
            Fetch::Pop => format!("BLPOP {key} 0.2"),
            Fetch::Move => format!("BLMOVE {key} {key}:done LEFT RIGHT 0.2"),
        };

        let start = client.start();
        let job = client.serial_command(&command).await.and_then(|reply| match reply {
            Reply::Null => Ok(None),
            Reply::Array(mut key_and_job) => key_and_job.pop().map(parse_job).transpose(),
            job => parse_job(job).map(Some),
        });
        let result = job.clone().map(|job| job.is_some());
        let call = client.end_write(start, &result);
        self.fetches.lock().extend(job?.map(|job| (job, call)));
        result
    }

    fn fetched_jobs(&self) -> Vec<u64> {
        self.fetches.lock().iter().map(|(job, _)| *job).collect()
    }

    fn check_pops(&self) -> Vec<String> {
        check_arrivals(&self.pushes.lock(), &self.fetched_jobs())
    }
}

impl Application for Queue {
    fn step<'a>(&'a self, client: &'a mut Client) -> Task<'a, ()> {
        Box::pin(async move { if client.rng.chance(0.5) { self.push(client).await } else { self.take(client).await.map(drop) } })
    }

    fn check<'a>(&'a self, client: &'a mut Client) -> Task<'a, Vec<String>> {
        Box::pin(async move {
            while self.take(client).await? {}

            if self.fetch == Fetch::Pop {
                let deadline = client.now() + RETURN_TIMEOUT;
                while !self.check_pops().is_empty() && client.now() < deadline {
                    self.take(client).await?;
                }
                return Ok(self.check_pops());
            }

            let moved = client.serial_command(&format!("LRANGE {}:done 0 -1", self.key)).await?.array()?;
            let moved: Vec<u64> = moved.into_iter().map(parse_job).collect::<Result<_, _>>()?;
            let pushes = self.pushes.lock();
            Ok([check_arrivals(&pushes, &moved), check_order(&pushes, &moved), repeats(&moved), repeats(&self.fetched_jobs())]
                .concat())
        })
    }

    fn history(&self) -> String {
        format!("pushes\n{}fetches\n{}", lines(&Vec::from_iter(self.pushes.lock().iter())), lines(&self.fetches.lock()))
    }
}

fn parse_job(reply: Reply) -> Result<u64, Failure> {
    reply.text()?.parse().map_err(Failure::unexpected)
}

/// Every acknowledged job must arrive, and no refused one.
fn check_arrivals(pushes: &BTreeMap<u64, Call>, arrived: &[u64]) -> Vec<String> {
    let arrived = BTreeSet::from_iter(arrived);
    let lost = pushes.iter().filter(|(job, push)| push.is_acknowledged() && !arrived.contains(job));
    let invented = arrived.iter().filter(|job| !pushes.get(**job).is_some_and(Call::may_apply));

    let mut violations = Vec::from_iter(lost.map(|(job, push)| format!("job {job} was lost: {push:?}")));
    violations.extend(invented.map(|job| format!("job {job} arrived, but no push of it took effect")));
    violations
}

/// A job must arrive before those that were pushed after its acknowledgement.
fn check_order(pushes: &BTreeMap<u64, Call>, arrived: &[u64]) -> Vec<String> {
    let mut violations = Vec::new();
    let mut latest_sent = Duration::ZERO;
    for (job, push) in arrived.iter().filter_map(|job| pushes.get_key_value(job)) {
        if push.is_acknowledged() && push.ended < latest_sent {
            violations.push(format!("job {job} was overtaken by a later one: {push:?}"));
        }
        latest_sent = latest_sent.max(push.sent);
    }
    violations
}

fn repeats(arrived: &[u64]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    arrived.iter().filter(|job| !seen.insert(**job)).map(|job| format!("job {job} arrived twice")).collect()
}

#[cfg(test)]
mod tests {
    use super::super::outcome::Outcome::{Acknowledged, NotDone, Unknown};
    use super::*;

    /// Jobs 1 and 4 were acknowledged, 2 is unknown, and 3 was refused.
    fn violations(arrived: &[u64]) -> String {
        let outcomes = (1..).zip([Acknowledged, Unknown, NotDone, Acknowledged]);
        let pushes = outcomes.map(|(job, outcome)| (job, Call::at(job * 10, outcome))).collect();
        [check_arrivals(&pushes, arrived), check_order(&pushes, arrived), repeats(arrived)].concat().join("\n")
    }

    #[test]
    fn an_unknown_job_may_arrive_late_or_never() {
        for arrived in [&[1, 2, 4][..], &[1, 4, 2], &[1, 4]] {
            assert_eq!(violations(arrived), "");
        }
    }

    #[test]
    fn lost_refused_reordered_and_repeated_jobs_are_found() {
        assert!(violations(&[1, 2]).contains("job 4 was lost"));
        assert!(violations(&[1, 3, 4]).contains("job 3 arrived, but"));
        assert!(violations(&[4, 1]).contains("job 1 was overtaken"));
        assert!(violations(&[1, 4, 4]).contains("job 4 arrived twice"));
    }
}
