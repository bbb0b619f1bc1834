//! The everyday idioms under faults. Racing clients take their requests from a shared ledger, and record the outcomes in it.
//!
//! Replies may be stale or unordered then, so only the converged state is judged. No check depends on a clock.

use super::{Reply, eval};
use crate::rng::SimRng;
use crate::workload::redis::Request;

/// The requests for one key, after the one that creates it.
const REQUESTS_PER_KEY: usize = 10;
/// Which of them deletes a login, and which extends a cart.
const LOGOUT: usize = 8;
const EXTENSION: usize = 3;
/// The TTL that ends during a run. The final state must be read once it has ended on every clock (milliseconds).
pub(crate) const SHORT_TTL_MS: u64 = 2_000;
const LONG_TTL_MS: u64 = 90_000_000;
/// A limiter's first window starts with this count, by which it is recognized.
const FIRST_COUNT: i64 = 1_000;

/// A kind of key, and what must hold for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Use {
    /// A session or cache entry with a sliding TTL, which this command creates. A DEL is final.
    Login(&'static str),
    /// A hash whose short TTL is extended while fields are added. If it survives, so do all of them.
    Cart,
    /// Plain increments, and those of blocks and scripts, all count once.
    Count,
    /// A window of a rate limiter ends, with all that it has counted.
    Limiter,
}

const USES: [Use; 6] = [
    Use::Login("SET # ada"),
    Use::Login("HSET # user ada theme dark"),
    Use::Login("SADD # a b"),
    Use::Cart,
    Use::Count,
    Use::Limiter,
];

/// How a request has ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Ending {
    Replied(Reply),
    Refused,
    Unknown,
}

/// A key and its requests, of which the first creates it on a majority.
#[derive(Clone, Debug)]
pub(crate) struct Key {
    pub name: String,
    kind: Use,
    requests: Vec<(Request, Ending)>,
}

/// Identifies a request in the ledger.
#[derive(Clone, Copy)]
pub(crate) struct Ticket {
    key: usize,
    request: usize,
}

/// The history of all clients.
#[derive(Default, Debug)]
pub(crate) struct Ledger {
    keys: Vec<Key>,
}

impl Ledger {
    /// The next request. It counts as unknown until it is [ended](Ledger::end).
    pub fn begin(&mut self, prefix: &str, rng: &mut SimRng) -> (Ticket, Request) {
        let open = self.keys.iter().rposition(|key| key.is_created() && key.requests.len() <= REQUESTS_PER_KEY);
        let index = open.unwrap_or_else(|| {
            self.keys.push(Key { name: format!("{prefix}{}", self.keys.len()), kind: *rng.pick(&USES), requests: Vec::new() });
            self.keys.len() - 1
        });

        let key = &mut self.keys[index];
        let request = if key.requests.is_empty() { key.creation() } else { key.next_request(rng) };
        key.requests.push((request.clone(), Ending::Unknown));
        (Ticket { key: index, request: key.requests.len() - 1 }, request)
    }

    pub fn end(&mut self, ticket: Ticket, ending: Ending) {
        self.keys[ticket.key].requests[ticket.request].1 = ending;
    }

    /// The keys to check.
    pub fn keys(&self) -> Vec<Key> {
        self.keys.iter().filter(|key| key.is_created()).cloned().collect()
    }
}

impl Key {
    fn is_created(&self) -> bool {
        matches!(self.requests.first(), Some((_, Ending::Replied(_))))
    }

    fn creation(&self) -> Request {
        let name = &self.name;
        let (command, ttl_ms) = match self.kind {
            Use::Login(command) => (command.replace('#', name), LONG_TTL_MS),
            Use::Cart => (format!("HSET {name} 0 x"), SHORT_TTL_MS),
            Use::Count => (format!("INCR {name}"), LONG_TTL_MS),
            Use::Limiter => (format!("INCRBY {name} {FIRST_COUNT}"), SHORT_TTL_MS),
        };
        Request::Block(vec![command, format!("PEXPIRE {name} {ttl_ms}")])
    }

    fn next_request(&self, rng: &mut SimRng) -> Request {
        let name = &self.name;
        let number = self.requests.len();
        let extension = if rng.chance(0.7) { format!("PEXPIRE {name} {LONG_TTL_MS}") } else { format!("PERSIST {name}") };

        match self.kind {
            Use::Login(_) if number == LOGOUT => format!("DEL {name}").into(),
            Use::Login(_) if rng.chance(0.3) => Request::Block(vec![extension]),
            Use::Login(_) => extension.into(),
            Use::Cart if number == EXTENSION => extension.into(),
            Use::Cart => format!("HSET {name} {number} x").into(),
            Use::Count if rng.chance(0.3) => Request::Block(vec![format!("INCR {name}"), extension]),
            Use::Count | Use::Limiter if rng.chance(0.3) => eval("return redis.call('INCRBY',KEYS[1],ARGV[1])", name, 1).into(),
            Use::Count | Use::Limiter => format!("INCR {name}").into(),
        }
    }

    /// The command whose reply [`Key::check`] takes.
    pub fn final_read(&self) -> String {
        let verb = match self.kind {
            Use::Login(_) => "EXISTS",
            Use::Cart => "HKEYS",
            Use::Count | Use::Limiter => "GET",
        };
        format!("{verb} {}", self.name)
    }

    /// A lost disk may have held the only record of a fold, so that an amount counts twice.
    pub fn check(&self, last: &Reply, may_count_twice: bool) -> Result<(), String> {
        let count = |is_counted: fn(&Ending) -> bool| self.requests.iter().filter(|(_, ending)| is_counted(ending)).count() as i64;
        let sum = if let Reply::Text(digits) = last { digits.parse().unwrap_or(-1) } else { 0 };
        let unknown = count(|ending| *ending == Ending::Unknown);

        let holds = match self.kind {
            Use::Login(_) => match self.requests.get(LOGOUT).map(|(_, ending)| ending) {
                Some(Ending::Replied(Reply::Integer(1))) => *last == Reply::Integer(0),
                None | Some(Ending::Refused) => *last == Reply::Integer(1),
                _ => true,
            },
            Use::Cart => {
                let has = |number: usize| matches!(last, Reply::Array(fields) if fields.contains(&Reply::Text(number.to_string())));
                let is_added = |number: &usize| *number != EXTENSION && matches!(self.requests[*number].1, Ending::Replied(_));
                !has(0) || (0..self.requests.len()).filter(is_added).all(has)
            }
            Use::Count => {
                let acknowledged = count(|ending| matches!(ending, Ending::Replied(_)));
                sum >= acknowledged && (may_count_twice || sum <= acknowledged + unknown)
            }
            Use::Limiter => {
                let later = count(|ending| matches!(ending, Ending::Replied(Reply::Integer(..FIRST_COUNT))));
                // A slow clock sees both windows, and adds to the later one.
                if later + unknown == 0 { sum == 0 } else { sum < FIRST_COUNT }
            }
        };
        if holds { Ok(()) } else { Err(format!("{:?} ends as {last:?} after {:?}", self.kind, self.requests)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_use_rejects_a_wrong_final_state() {
        let text = |text: &str| Reply::Text(text.to_string());
        for (kind, requests, reply, right, wrong) in [
            (USES[0], REQUESTS_PER_KEY, 1, Reply::Integer(0), Reply::Integer(1)),
            (USES[0], 2, 1, Reply::Integer(1), Reply::Integer(0)),
            (Use::Cart, 2, 1, Reply::Array(vec![text("0"), text("1")]), Reply::Array(vec![text("0")])),
            (Use::Count, 3, 1, text("3"), text("2")),
            (Use::Count, 3, 1, text("3"), text("4")),
            (Use::Limiter, 2, FIRST_COUNT, Reply::Null, text("1")),
            (Use::Limiter, 2, 1, text("1"), text("1001")),
        ] {
            let requests = vec![(Request::Block(Vec::new()), Ending::Replied(Reply::Integer(reply))); requests];
            let key = Key { name: String::new(), kind, requests };
            assert!(key.check(&right, false).is_ok() && key.check(&wrong, false).is_err(), "{kind:?} {wrong:?}");
        }
    }
}
