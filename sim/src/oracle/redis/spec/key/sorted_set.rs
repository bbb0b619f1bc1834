//! The commands on a sorted set. The scores of the workload are integers.

use super::{Key, KeyType, Reply, bulk, count, integer};
use henge::unstable::redis::Response;
use henge::unstable::vclock::Score;

impl Key {
    pub(super) fn run_on_sorted_set(&mut self, name: &str, args: &[&str], writer: usize) -> Reply {
        self.require(KeyType::SortedSet)?;

        let mut ranked = Vec::from_iter(self.members.iter().map(|(name, version)| (integer(&version.value), name.clone())));
        ranked.sort();
        let names = Vec::from_iter(ranked.iter().map(|(_, name)| name.as_str()));
        let between = |min: &str, max: &str| {
            let included = ranked.iter().filter(|(score, _)| (integer(min)..=integer(max)).contains(score));
            Vec::from_iter(included.map(|(_, name)| name.as_str()))
        };

        Ok(match (name, args) {
            ("ZCARD", []) => count(names.len()),
            ("ZCOUNT", [min, max]) => count(between(min, max).len()),
            ("ZRANGE", ["0", "-1"]) => Response::Array(names.into_iter().map(bulk).collect()),
            ("ZRANK", [member]) => names.iter().position(|name| name == member).map_or(Response::Null, count),
            ("ZSCORE", [member]) => self.member(member).map(integer).map_or(Response::Null, double),
            ("ZADD", [condition, "CH", pairs @ ..]) => {
                count(pairs.chunks(2).filter(|pair| self.add_if(condition, pair, writer)).count())
            }
            ("ZADD", pairs) => {
                count(pairs.chunks(2).filter(|pair| self.insert(KeyType::SortedSet, pair[1], pair[0], writer)).count())
            }
            ("ZINCRBY", [amount, member]) => {
                let sum = self.member(member).map_or(0, integer) + integer(amount);
                self.insert(KeyType::SortedSet, member, &sum.to_string(), writer);
                double(sum)
            }
            ("ZREM", members) => self.remove(members),
            ("ZREMRANGEBYSCORE", [min, max]) => self.remove(&between(min, max)),
            ("ZREMRANGEBYRANK", ["1", "-1"]) => self.remove(names.get(1..).unwrap_or_default()),
            ("ZREMRANGEBYLEX", ["-", "+"]) => self.remove(&names),
            ("ZPOPMIN", []) => self.pop(ranked.first()),
            ("ZPOPMAX", []) => self.pop(ranked.last()),
            _ => panic!("not in the specification: {name} {args:?}"),
        })
    }

    /// `pair` is a score and a member. Returns true if it has changed the set.
    fn add_if(&mut self, condition: &str, pair: &[&str], writer: usize) -> bool {
        let new = integer(pair[0]);
        let changes = match (self.member(pair[1]).map(integer), condition) {
            (None, _) => condition != "XX",
            (Some(old), "XX") => new != old,
            (Some(old), "GT") => new > old,
            (Some(old), "LT") => new < old,
            (Some(_), _) => false,
        };

        if changes {
            self.insert(KeyType::SortedSet, pair[1], pair[0], writer);
        }
        changes
    }

    fn pop(&mut self, member: Option<&(i64, String)>) -> Response {
        let Some((score, name)) = member else { return Response::Array(Vec::new()) };
        self.remove(&[name]);
        Response::Array(vec![bulk(name), double(*score)])
    }
}

fn double(score: i64) -> Response {
    Response::Double(Score::new(score as f64).expect("an integer is a number"))
}
