//! A cluster that shows whether it has run Redis commands unordered.

use crate::harness::http::Endpoint;
use crate::harness::{Cluster, Frontend};
use crate::resp_client::Redis;
use tokio::task::JoinSet;

/// Runs of one round before a test concludes that commands are unordered without a stall.
const ATTEMPTS_MAX: usize = 10;

/// A cluster with RESP and HTTP on every peer.
pub struct Metered {
    pub cluster: Cluster,
    /// RESP addresses, in the order of the peers.
    pub addresses: Vec<String>,
}

impl Metered {
    /// The peers do not sync plain writes, since a slow disk would only make them look unresponsive.
    pub async fn start(name: &str, peers: usize, arguments: &[&str]) -> Metered {
        let cluster = Cluster::new(name, peers).serving(&[Frontend::Resp, Frontend::Http]);
        let cluster = cluster.flags(&["--sync", "never"]).flags(arguments).form().await;
        Metered { addresses: cluster.resp_addresses(), cluster }
    }

    pub fn http(&self, peer: usize) -> Endpoint {
        self.cluster.peers[peer].http()
    }

    /// The number of commands that these peers have run unordered.
    pub async fn unordered(&self, peers: impl IntoIterator<Item = usize>) -> u64 {
        let mut total = 0;
        for peer in peers {
            let metrics = self.http(peer).metrics().await;
            let samples = metrics.lines().filter(|line| line.starts_with("henge_resp_unordered_commands_total"));
            total += samples
                .map(|line| line.rsplit_once(' ').and_then(|(_, count)| count.parse::<u64>().ok()).expect(line))
                .sum::<u64>();
        }
        total
    }

    /// Returns the result of the first run of `round` in which no command ran unordered. Commands are ordered only while the peers
    /// are responsive, and a busy machine can stall them. `round` gets the number of the attempt, from which to name fresh keys.
    pub async fn while_ordered<T>(&self, mut round: impl AsyncFnMut(usize) -> T) -> T {
        let mut counts = vec![self.unordered(0..self.addresses.len()).await];
        for attempt in 0..ATTEMPTS_MAX {
            let result = round(attempt).await;
            counts.push(self.unordered(0..self.addresses.len()).await);
            if counts[attempt + 1] == counts[attempt] {
                return result;
            }
            eprintln!("repeating a round in which {} commands ran unordered", counts[attempt + 1] - counts[attempt]);
        }
        panic!("commands ran unordered in every attempt, although all peers are running: {counts:?}");
    }

    /// The indexes of the peers that own `key`, starting with its first owner.
    pub async fn owners(&self, key: &str) -> Vec<usize> {
        let ring = self.cluster.client().await.ring_table().await.expect("a ring");
        let partition = henge::ring::partition_of(key.as_bytes(), ring.owners.len() as u16);
        let index =
            |owner: &u16| self.cluster.peers.iter().position(|peer| peer.address == ring.members[usize::from(*owner)].address);
        ring.owners[usize::from(partition.0)].iter().filter_map(index).collect()
    }
}

/// Connects `count` clients, spread over `addresses`, and then runs them concurrently. Each gets its number. Returns their results
/// in that order.
pub async fn clients<T, F>(addresses: &[String], count: usize, client: impl Fn(usize, Redis) -> F) -> Vec<T>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let mut connections = Vec::new();
    for address in addresses.iter().cycle().take(count) {
        connections.push(Redis::connect(address).await);
    }
    let mut tasks = JoinSet::new();
    for (number, redis) in connections.into_iter().enumerate() {
        let running = client(number, redis);
        tasks.spawn(async move { (number, running.await) });
    }
    let mut results = tasks.join_all().await;
    results.sort_by_key(|(number, _)| *number);
    results.into_iter().map(|(_, result)| result).collect()
}

/// Runs `count` concurrent clients, which take turns in picking one of `scripts` and send it `repeats` times. In a script, `#` is
/// `key`, `@` is the client's number, and `%` counts the repeats. Returns each client's last replies to its scripts.
pub async fn race(addresses: &[String], count: usize, key: &str, scripts: &[&str], repeats: usize) -> Vec<Vec<String>> {
    clients(addresses, count, |number, mut redis| {
        let script = scripts[number % scripts.len()].replace('#', key).replace('@', &number.to_string());
        async move {
            let mut replies = Vec::new();
            for repeat in 0..repeats {
                replies.push(super::last_reply(&mut redis, &script.replace('%', &repeat.to_string())).await);
            }
            replies
        }
    })
    .await
}

/// The first integer of each reply, sorted. Panics if a reply has none, or contains an error.
pub fn sorted_integers(replies: &[String]) -> Vec<usize> {
    let first = |reply: &str| reply.split([' ', '[', ']']).find_map(|word| word.strip_prefix(':')?.parse().ok());
    let mut integers: Vec<usize> =
        replies.iter().map(|reply| first(reply).filter(|_| !reply.contains('-')).expect(reply)).collect();
    integers.sort_unstable();
    integers
}
