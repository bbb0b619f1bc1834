//! A cluster that shows whether it has run Redis commands unordered.

use crate::harness::http::Endpoint;
use crate::harness::stalls::StallWatch;
use crate::harness::{Cluster, Frontend, machine, until};
use crate::resp_client::Redis;
use tokio::task::JoinSet;

/// The most rounds of one check that may be lost to stalls.
const EXCUSES_MAX: usize = 9;

/// A cluster with RESP and HTTP on every peer.
pub struct Metered {
    pub cluster: Cluster,
    /// RESP addresses, in the order of the peers.
    pub addresses: Vec<String>,
}

/// A round of commands that must be ordered, unless the machine stalls a peer.
pub struct OrderWatch {
    stalls: StallWatch,
    peers: Vec<usize>,
    /// The peers' count of unordered writes when the round began.
    unordered: u64,
}

impl Metered {
    /// The peers do not sync plain writes, since a slow disk would only make them look unresponsive.
    pub async fn start(name: &str, peers: usize, arguments: &[&str]) -> Metered {
        machine::reserve_a_core();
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

    /// Returns the result of `round`, in which no command may run unordered. It is repeated only if that happened during a
    /// measured stall, and gets the number of the attempt, from which to name fresh keys.
    pub async fn while_ordered<T>(&self, mut round: impl AsyncFnMut(usize) -> T) -> T {
        let mut attempt = 0;
        loop {
            let watch = self.watch_order(Vec::from_iter(0..self.addresses.len())).await;
            let result = round(attempt).await;
            if !self.is_excused(watch, attempt).await {
                return result;
            }
            attempt += 1;
        }
    }

    /// Begins a round with commands at these peers, once no earlier stall affects it.
    pub async fn watch_order(&self, peers: Vec<usize>) -> OrderWatch {
        let stalls = StallWatch::start(&self.cluster.peers).await;
        for peer in 0..self.addresses.len() {
            let is_trusting = async || self.http(peer).metrics().await.contains("\nhenge_members_stuck 0\n").then_some(());
            until("all peers to be responsive", is_trusting).await;
        }
        OrderWatch { stalls, unordered: self.unordered(peers.clone()).await, peers }
    }

    /// Ends a round. Returns true if commands ran unordered during a stall, and panics if they did without one.
    pub async fn is_excused(&self, watch: OrderWatch, earlier_excuses: usize) -> bool {
        let count = self.unordered(watch.peers).await - watch.unordered;
        let stalls = watch.stalls.finish().await;
        if count == 0 {
            return false;
        }

        assert!(!stalls.is_empty(), "{count} commands ran unordered, although no peer stalled");
        assert!(earlier_excuses < EXCUSES_MAX, "commands keep running unordered, and the peers keep stalling: {stalls:?}");
        eprintln!("repeating a round in which {count} commands ran unordered: {stalls:?}");
        true
    }

    /// The indexes of the peers that own `key`, starting with its first owner.
    pub async fn owners(&self, key: &str) -> Vec<usize> {
        let ring = self.cluster.client().await.ring_table().await.expect("a ring");
        let partition = henge::unstable::ring::partition_of(key.as_bytes(), ring.owners.len() as u16);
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
