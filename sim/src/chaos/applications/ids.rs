//! Unique ids from HINCRBY.

use super::client::Client;
use super::outcome::{Call, Failure, Outcome};
use super::resp::Reply;
use super::{Application, Shared, Task, lines};

pub(super) struct Ids {
    key: String,
    increments: Shared<Vec<Increment>>,
}

#[derive(Clone, Copy, Debug)]
struct Increment {
    /// Present if it was acknowledged.
    id: Option<i64>,
    call: Call,
}

impl Ids {
    pub fn new(key: &str) -> Ids {
        Ids { key: key.to_string(), increments: Shared::default() }
    }
}

impl Application for Ids {
    fn step<'a>(&'a self, client: &'a mut Client) -> Task<'a, ()> {
        Box::pin(async move {
            let start = client.start();
            let id = client.command(&format!("HINCRBY {} next 1", self.key)).await.and_then(Reply::integer);
            let call = client.end_write(start, &id.clone().map(|_| true));
            self.increments.lock().push(Increment { id: id.clone().ok(), call });
            id.map(drop)
        })
    }

    fn check<'a>(&'a self, client: &'a mut Client) -> Task<'a, Vec<String>> {
        Box::pin(async move {
            let last = client.atomic(&format!("HGET {} next", self.key)).await?.text()?.parse().map_err(Failure::unexpected)?;
            Ok(check(&self.increments.lock(), last))
        })
    }

    fn history(&self) -> String {
        lines(&self.increments.lock())
    }
}

/// Ids must be unique and rise in real time. Each one that was skipped, up to `last`, needs an earlier unknown increment.
fn check(increments: &[Increment], last: i64) -> Vec<String> {
    let mut issued: Vec<(i64, Call)> = increments.iter().filter_map(|increment| Some((increment.id?, increment.call))).collect();
    issued.sort_by_key(|(id, _)| *id);
    let unknown: Vec<Call> =
        increments.iter().map(|increment| increment.call).filter(|call| call.outcome == Outcome::Unknown).collect();
    let mut violations = Vec::new();
    let (mut previous, mut latest_sent) = (0, std::time::Duration::ZERO);
    for (count, (id, call)) in (1..).zip(&issued) {
        if *id <= previous {
            violations.push(format!("the id {id} was issued twice, or is not positive: {call:?}"));
        } else if call.ended < latest_sent {
            violations.push(format!("the id {id} was issued before a lower one was requested: {call:?}"));
        } else if *id > previous + 1 && id - count > unknown.iter().filter(|other| other.sent < call.ended).count() as i64 {
            violations.push(format!("too few unknown increments explain the ids skipped before {id}: {call:?}"));
        }
        (previous, latest_sent) = (*id, latest_sent.max(call.sent));
    }
    let (acknowledged, unknown) = (issued.len() as i64, unknown.len() as i64);
    if last < previous.max(acknowledged) || last > acknowledged + unknown {
        violations.push(format!(
            "{acknowledged} acknowledged and {unknown} unknown increments issued ids up to {previous}, but left {last}"
        ));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three ids, with an increment of this outcome after the first.
    fn violations(ids: [i64; 3], between: Outcome, last: i64) -> String {
        let issued =
            ids.into_iter().zip([10, 30, 40]).map(|(id, at)| Increment { id: Some(id), call: Call::at(at, Outcome::Acknowledged) });
        check(&issued.chain([Increment { id: None, call: Call::at(20, between) }]).collect::<Vec<_>>(), last).join("\n")
    }

    #[test]
    fn an_unknown_increment_may_skip_an_id() {
        for (ids, last) in [([1, 2, 3], 3), ([1, 2, 3], 4), ([1, 3, 4], 4)] {
            assert_eq!(violations(ids, Outcome::Unknown, last), "");
        }
    }

    #[test]
    fn falsified_ids_are_found() {
        assert!(violations([1, 2, 2], Outcome::Unknown, 3).contains("issued twice"));
        assert!(violations([1, 3, 2], Outcome::Unknown, 3).contains("before a lower one"));
        assert!(violations([1, 3, 4], Outcome::NotDone, 4).contains("skipped before 3"));
        assert!(violations([2, 3, 4], Outcome::Unknown, 4).contains("skipped before 2"));
        assert!(violations([1, 3, 4], Outcome::Unknown, 3).contains("but left 3"));
        assert!(violations([1, 2, 3], Outcome::Unknown, 5).contains("but left 5"));
    }
}
