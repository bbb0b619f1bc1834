use super::*;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

struct Peer {
    sampler: Sampler,
    rng: ChaCha8Rng,
    samples: usize,
}

impl Peer {
    fn new(seed: u64) -> Peer {
        Peer { sampler: Sampler::default(), rng: ChaCha8Rng::seed_from_u64(seed), samples: 0 }
    }

    fn request(&mut self, now_ms: u64, token: &str, key: impl ToString, bytes: u64) {
        if let Some(weight) = sample_weight(self.sampler.period(), bytes, self.rng.random()) {
            let key = Some(KeyName::of(key.to_string().as_bytes()));
            self.sampler.add(now_ms, Sample { host: "h".into(), token: token.into(), key, request_keys: Some(1), bytes, weight });
            self.samples += 1;
        }
    }
}

fn summary(reports: &[Report]) -> Summary {
    Summary::of(&Vec::from_iter(reports.iter().map(|report| ("peer".to_string(), Ok(report)))), 3)
}

#[track_caller]
fn assert_near(estimate: f64, truth: f64) {
    assert!((0.75..1.25).contains(&(estimate / truth)), "{estimate} for {truth}");
}

#[test]
fn a_hot_key_and_a_rare_large_value_are_found_among_a_million_keys_with_few_samples() {
    for seed in 0..5 {
        let mut peer = Peer::new(seed);
        for step in 0..500_000 {
            let now_ms = step / 100;
            match peer.rng.random_range(0..20_000_000) {
                _ if step % 100_000 == 50_000 => peer.request(now_ms, "batch", "large", 1 << 20),
                number if number % 20 == 0 => peer.request(now_ms, "web", "hot", 100),
                number => peer.request(now_ms, "web", number / 20, 100),
            }
        }
        assert!(peer.samples < 8_000, "{}", peer.samples);

        let found = summary(&[peer.sampler.report(5_000, 5_000)]);
        let rates_of = |name: &str| found.keys.iter().find(|(key, _)| key.name == name).expect(name).1;
        assert_eq!(found.keys[0].0.name, "hot");
        assert_near(rates_of("hot").requests, 5_000.0);
        assert_eq!(rates_of("large"), Rates { requests: 1.0, bytes: f64::from(1 << 20) });
        assert_near(found.total.requests, 100_000.0);
    }
}

#[test]
fn a_quiet_peer_counts_exactly_also_after_a_burst() {
    let mut peer = Peer::new(1);
    for _ in 0..100_000 {
        peer.request(0, "burst", "k", 10);
    }
    for second in 1..10 {
        for step in 0..20 {
            peer.request(second * 1_000 - 500 + step, "web", step % 2, 10);
        }
        let report = peer.sampler.report(second * 1_000, 1_000);
        if second > 2 {
            assert_eq!(report.tokens, [("web".into(), Traffic { requests: 20, bytes: 200 })]);
            assert_eq!(report.keys.len(), 2);
        }
    }
    assert_eq!(peer.sampler.report(60_000, 60_000).elapsed_ms, SPAN_MS_MAX);
}

#[test]
fn a_request_counts_for_each_of_its_keys_and_once_for_its_sender() {
    let mut sampler = Sampler::default();
    for (key, request_keys) in [("a", Some(2)), ("b", Some(2)), ("b", None)] {
        let key = Some(KeyName::of(key.as_bytes()));
        sampler.add(0, Sample { host: "h".into(), token: "t".into(), key, request_keys, bytes: 5, weight: 1.0 });
    }
    let report = sampler.report(1, 1);
    assert_eq!(report.clients, [("h".into(), Traffic { requests: 1, bytes: 15 })]);
    assert_eq!(Vec::from_iter(report.keys.iter().map(|(_, traffic)| (traffic.requests, traffic.bytes))), [(1, 10), (1, 5)]);
}

#[test]
fn reports_add_up_over_time_and_peers_but_replicas_do_not() {
    let report = |elapsed_ms, requests, size| Report {
        elapsed_ms,
        tokens: vec![("t".into(), Traffic { requests, bytes: 0 })],
        largest: vec![(KeyName::of(b"k"), size)],
        ..Report::default()
    };
    let found = summary(&[report(1_000, 10, 99).followed_by(report(3_000, 70, 7)), report(500, 1, 8)]);
    assert_eq!(found.tokens, [("t".into(), Rates { requests: 22.0, bytes: 0.0 })]);
    assert_eq!(found.largest, [(KeyName::of(b"k"), 8)]);
}

#[test]
fn the_largest_are_those_of_a_full_sort() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut largest = Largest::new(5);
    let mut sizes = [0; 40];
    for _ in 0..200 {
        let item = rng.random_range(0..sizes.len());
        let size = rng.random();
        sizes[item] = sizes[item].max(size);
        if largest.admits(size) {
            largest.offer(item, size);
        }
    }
    let mut all = Vec::from_iter(sizes.into_iter().enumerate());
    all.sort_by_key(|(_, size)| std::cmp::Reverse(*size));
    assert_eq!(largest.rows(), &all[..5]);
}

#[test]
fn counters_give_the_figures_of_the_time_between_two_readings() {
    let reading = |counts: [u64; 3], syncs, sync_microseconds| Counters {
        latency: [Some(1_000), Some(5_000), None].into_iter().zip(counts).collect(),
        syncs,
        sync_microseconds,
        ..Counters::default()
    };
    let before = reading([900, 0, 0], 10, 1_000);
    let after = reading([902, 2, 1], 12, 9_000);

    assert_eq!([0.6, 0.99].map(|quantile| after.latency_ms_since(&before, quantile)), [Some(3.0), Some(5.0)]);
    assert_eq!(after.sync_ms_since(&before), Some(4.0));
    for idle_or_restarted in [&after, &before] {
        assert_eq!(idle_or_restarted.latency_ms_since(&after, 0.5), None);
        assert_eq!(idle_or_restarted.sync_ms_since(&after), None);
    }
}
