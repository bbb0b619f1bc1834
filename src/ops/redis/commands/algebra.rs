//! Unions, intersections and differences of sets and sorted sets. Outside a block, the sharded port reads their keys one by one.

use super::pop_arguments::popped_keys;
use super::sorted_sets::{members_reply, parse_score};
use crate::limits::RESP_RESPONSE_BYTES_MAX;
use crate::ops::redis::arguments::{parse_at_least, parse_integer};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::collection::Entries;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::operands::Operand;
use crate::ops::redis::execution::scratch::copied_bytes;
use crate::ops::redis::response::{CommandResult, Response, syntax_error};
use crate::rdb::Contents;
use crate::vclock::sorted::{Score, Scored};
use bytes::Bytes;
use std::collections::btree_map::Entry;

#[derive(Clone, Copy, PartialEq)]
enum Operator {
    Union,
    Intersection,
    Difference,
}

/// A command's use of the result.
#[derive(Clone, Copy, PartialEq)]
enum Output {
    Reply,
    Store,
    Count,
}

struct Query<'a> {
    operator: Operator,
    /// The input keys, each with its weight.
    inputs: Vec<(&'a Bytes, f64)>,
    accepts_sorted_sets: bool,
    aggregate: fn(f64, f64) -> f64,
    has_scores: bool,
    /// The greatest count to report.
    limit: Option<usize>,
}

/// Redis counts the product of 0 and infinity as 0, and also the sum of opposite infinities.
fn or_zero(number: f64) -> f64 {
    if number.is_nan() { 0.0 } else { number }
}

impl<'a> Query<'a> {
    fn of_sets(operator: Operator, keys: &'a [Bytes]) -> Query<'a> {
        let inputs = keys.iter().map(|key| (key, 1.0)).collect();
        Query { operator, inputs, accepts_sorted_sets: false, aggregate: |a, b| or_zero(a + b), has_scores: false, limit: None }
    }

    /// `numkeys key …`, and the options of the command. `args` start with its name.
    fn of_sorted_sets(operator: Operator, output: Output, args: &'a [Bytes]) -> Result<Query<'a>, Response> {
        let counted = &args[if output == Output::Store { 2 } else { 1 }..];
        if parse_integer(&counted[0])? < 1 {
            let name = String::from_utf8_lossy(&args[0]).to_lowercase();
            return Err(Response::invalid(format!("at least 1 input key is needed for '{name}' command")));
        }

        let keys = popped_keys(counted)?;
        Query { accepts_sorted_sets: true, ..Query::of_sets(operator, keys) }.with_options(output, &counted[1 + keys.len()..])
    }

    fn with_options(mut self, output: Output, mut args: &[Bytes]) -> Result<Query<'a>, Response> {
        let combines_scores = self.operator != Operator::Difference && output != Output::Count;
        while let Some(option) = args.split_off_first() {
            let mut take = |count: usize| args.split_off(..count).ok_or_else(syntax_error);
            match &option.to_ascii_uppercase()[..] {
                b"WEIGHTS" if combines_scores => {
                    for (text, (_, weight)) in take(self.inputs.len())?.iter().zip(&mut self.inputs) {
                        *weight = parse_score(text).map_err(|_| Response::invalid("weight value is not a float"))?.get();
                    }
                }
                b"AGGREGATE" if combines_scores => {
                    self.aggregate = match &take(1)?[0].to_ascii_uppercase()[..] {
                        b"SUM" => |a, b| or_zero(a + b),
                        b"MIN" => f64::min,
                        b"MAX" => f64::max,
                        _ => return Err(syntax_error()),
                    };
                }
                b"WITHSCORES" if output == Output::Reply => self.has_scores = true,
                b"LIMIT" if output == Output::Count => {
                    self.limit = Some(parse_at_least(0, &take(1)?[0], "LIMIT can't be negative")?).filter(|limit| *limit > 0);
                }
                _ => return Err(syntax_error()),
            }
        }
        Ok(self)
    }

    /// The inputs with their weights.
    async fn read_all(&self, db: &Database<impl RedisBackend>) -> Result<Vec<(Operand, f64)>, Response> {
        let mut inputs = Vec::with_capacity(self.inputs.len());
        let mut read_bytes = 0;
        for (key, weight) in &self.inputs {
            let input = db.read_operand(key, self.accepts_sorted_sets).await?;
            read_bytes += input.copied_bytes();
            if read_bytes > RESP_RESPONSE_BYTES_MAX {
                return Err(ErrorCode::Generic.sharded_limit(format!("the inputs exceed {RESP_RESPONSE_BYTES_MAX} bytes")));
            }
            inputs.push((input, *weight));
        }

        self.order(&mut inputs);
        Ok(inputs)
    }

    /// Unless their order matters, puts the smallest input first: an intersection then costs only its members, and Redis also adds
    /// the scores in this order.
    fn order(&self, inputs: &mut [(Operand, f64)]) {
        if self.operator != Operator::Difference {
            inputs.sort_by_key(|(input, _)| input.len());
        }
    }

    async fn run(&self, db: &Database<impl RedisBackend>) -> Result<Entries<f64>, Response> {
        let inputs = self.read_all(db).await?;
        if self.operator == Operator::Union { self.unite(db, &inputs) } else { self.filter(db, &inputs) }
    }

    fn unite(&self, db: &Database<impl RedisBackend>, inputs: &[(Operand, f64)]) -> Result<Entries<f64>, Response> {
        let largest = inputs.iter().map(|(input, _)| input.len()).max().unwrap_or(0);
        db.require_scratch(copied_bytes::<f64>(largest))?;

        let mut result = Entries::new();
        for (input, weight) in inputs {
            for (name, score) in input.iter() {
                match result.entry(name) {
                    Entry::Occupied(mut total) => _ = total.insert((self.aggregate)(*total.get(), or_zero(weight * score))),
                    Entry::Vacant(total) => {
                        db.claim(copied_bytes::<f64>(1))?;
                        total.insert(or_zero(weight * score));
                    }
                }
            }
        }
        Ok(result)
    }

    /// An intersection or a difference. It copies only the members of its result.
    fn filter(&self, db: &Database<impl RedisBackend>, inputs: &[(Operand, f64)]) -> Result<Entries<f64>, Response> {
        let Some(((first, first_weight), others)) = inputs.split_first() else { return Err(syntax_error()) };

        let mut result = Entries::new();
        for (name, score) in first.iter() {
            if let Some(total) = self.total_in(others, &name, or_zero(first_weight * score)) {
                db.claim(copied_bytes::<f64>(1))?;
                result.insert(name, total);
            }
        }
        Ok(result)
    }

    /// The score in the result of a member that has `total` in the first input. `None` if the other inputs exclude it.
    fn total_in(&self, others: &[(Operand, f64)], name: &Bytes, mut total: f64) -> Option<f64> {
        for (input, weight) in others {
            match (self.operator, input.get(name)) {
                (Operator::Difference, None) => {}
                (Operator::Intersection, Some(score)) => total = (self.aggregate)(total, or_zero(weight * score)),
                _ => return None,
            }
        }
        Some(total)
    }

    /// Counts the intersection, and stops at the limit.
    async fn count(mut self, db: &Database<impl RedisBackend>) -> CommandResult {
        self.drop_repeated_keys();
        let inputs = self.read_all(db).await?;
        self.count_common(&inputs)
    }

    fn drop_repeated_keys(&mut self) {
        self.inputs.sort_by_key(|(key, _)| *key);
        self.inputs.dedup_by_key(|(key, _)| *key);
    }

    fn count_common(&self, inputs: &[(Operand, f64)]) -> CommandResult {
        let Some(((smallest, _), others)) = inputs.split_first() else { return Err(syntax_error()) };

        let common = smallest.iter().filter(|(name, _)| others.iter().all(|(other, _)| other.get(name).is_some()));
        Ok(Response::count(common.take(self.limit.unwrap_or(usize::MAX)).count()))
    }

    async fn ranking(&self, db: &Database<impl RedisBackend>) -> Result<Vec<Scored>, Response> {
        let members = self.run(db).await?.into_iter();
        let mut ranking =
            Vec::from_iter(members.map(|(name, score)| Scored { score: Score::new(score).unwrap_or_default(), name }));
        ranking.sort_unstable();
        Ok(ranking)
    }
}

async fn reply_with_set(db: &Database<impl RedisBackend>, operator: Operator, args: &[Bytes]) -> CommandResult {
    Ok(Response::Set(Query::of_sets(operator, &args[1..]).run(db).await?.into_keys().map(Response::Bulk).collect()))
}

async fn store_set(db: &Database<impl RedisBackend>, operator: Operator, args: &[Bytes]) -> CommandResult {
    let members = Vec::from_iter(Query::of_sets(operator, &args[2..]).run(db).await?.into_keys());
    let count = Response::count(members.len());
    db.store(&args[1], Contents::Set(members)).await.map(|()| count)
}

async fn reply_with_ranking(db: &Database<impl RedisBackend>, operator: Operator, args: &[Bytes]) -> CommandResult {
    let query = Query::of_sorted_sets(operator, Output::Reply, args)?;
    Ok(members_reply(query.ranking(db).await?, query.has_scores))
}

async fn store_ranking(db: &Database<impl RedisBackend>, operator: Operator, args: &[Bytes]) -> CommandResult {
    let members = Query::of_sorted_sets(operator, Output::Store, args)?.ranking(db).await?;
    let count = Response::count(members.len());
    db.store(&args[1], Contents::SortedSet(members)).await.map(|()| count)
}

/// `SUNION key …`.
pub(crate) async fn sunion(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    reply_with_set(db, Operator::Union, args).await
}

/// `SINTER key …`.
pub(crate) async fn sinter(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    reply_with_set(db, Operator::Intersection, args).await
}

/// `SDIFF key …`.
pub(crate) async fn sdiff(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    reply_with_set(db, Operator::Difference, args).await
}

/// `SUNIONSTORE destination key …`.
pub(crate) async fn sunionstore(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    store_set(db, Operator::Union, args).await
}

/// `SINTERSTORE destination key …`.
pub(crate) async fn sinterstore(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    store_set(db, Operator::Intersection, args).await
}

/// `SDIFFSTORE destination key …`.
pub(crate) async fn sdiffstore(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    store_set(db, Operator::Difference, args).await
}

/// `ZUNION numkeys key … [WEIGHTS weight …] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]`.
pub(crate) async fn zunion(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    reply_with_ranking(db, Operator::Union, args).await
}

/// `ZINTER numkeys key … [WEIGHTS weight …] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]`.
pub(crate) async fn zinter(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    reply_with_ranking(db, Operator::Intersection, args).await
}

/// `ZDIFF numkeys key … [WITHSCORES]`.
pub(crate) async fn zdiff(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    reply_with_ranking(db, Operator::Difference, args).await
}

/// `ZUNIONSTORE destination numkeys key … [WEIGHTS weight …] [AGGREGATE SUM | MIN | MAX]`.
pub(crate) async fn zunionstore(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    store_ranking(db, Operator::Union, args).await
}

/// `ZINTERSTORE destination numkeys key … [WEIGHTS weight …] [AGGREGATE SUM | MIN | MAX]`.
pub(crate) async fn zinterstore(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    store_ranking(db, Operator::Intersection, args).await
}

/// `ZDIFFSTORE destination numkeys key …`.
pub(crate) async fn zdiffstore(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    store_ranking(db, Operator::Difference, args).await
}

/// `SINTERCARD numkeys key … [LIMIT limit]`.
pub(crate) async fn sintercard(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let count = parse_at_least(1, &args[1], "numkeys should be greater than 0")?;
    let too_many = || Response::invalid("Number of keys can't be greater than number of args");
    let (keys, options) = args[2..].split_at_checked(count).ok_or_else(too_many)?;
    Query::of_sets(Operator::Intersection, keys).with_options(Output::Count, options)?.count(db).await
}

/// `ZINTERCARD numkeys key … [LIMIT limit]`.
pub(crate) async fn zintercard(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    Query::of_sorted_sets(Operator::Intersection, Output::Count, args)?.count(db).await
}
