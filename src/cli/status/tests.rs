use super::render::render;
use super::verdict::obstacles;
use super::{Report, Ring};
use crate::cli::layout::WIDTH;
use crate::limits::{HINT_AGE_WARNING_MS, MEMBER_ADDRESS_BYTES_MAX, MEMBER_NAME_BYTES_MAX, PLACEMENT_RULE};
use crate::membership::{RingConfig, Topology};
use crate::message::{ExchangeStatus, Failure, FailureKind, HintStatus, LinkStatus, MemberStatus, MemberView, Status, ViewState};
use crate::ring::{Change, ClusterId, MemberId, MemberInfo};
use crate::vclock::Generation;

/// Five healthy peers, named `{prefix}-1` to `{prefix}-5`.
fn cluster(prefix: &str, host: &str) -> Vec<Report> {
    let link =
        |id| LinkStatus { member: MemberId(id), name: format!("{prefix}-{id}"), address: format!("{host}:740{id}"), up: true };
    let report = |id| {
        let LinkStatus { member, name, address, .. } = link(id);
        let member = MemberStatus {
            member,
            name: name.clone(),
            address: address.clone(),
            cluster: Some(ClusterId(1)),
            generation: Generation(1),
            version: String::new(),
            sync: Default::default(),
            uptime_ms: 3_599_000,
            partitions: 150,
            keys: 123_456_789,
            contexts: 0,
            log_bytes: 5 << 30,
            trie_bytes: 1 << 20,
            memory_bytes_max: 1 << 30,
            memory_held_bytes: 1 << 20,
            memory_cache_bytes: 2 << 20,
            in_flight: 0,
            requests: Default::default(),
            repairs: 0,
            hints: Vec::new(),
            hints_full: false,
            shared: 150,
            in_step: 149,
            hedges: 0,
            stood_in: 0,
            incomplete_partitions: 0,
            exchanges_done: 0,
            exchanges_needed: 0,
            open_gaps: 0,
            alarms: Vec::new(),
            scrub_rounds: 0,
            scrubbed_bytes: 1 << 30,
            scrub_damage: 0,
            index_bytes: 0,
            indexes: Vec::new(),
        };
        let links = (1..=5).filter(|other| *other != id).map(link).collect();
        Report::new(member.member, name, address, Ok(Status { member, links, exchanges: Vec::new(), gossip: Default::default() }))
    };
    (1..=5).map(report).collect()
}

fn first(reports: &mut [Report]) -> &mut Status {
    reports[0].response.as_mut().unwrap()
}

/// Asserts that the text contains `part`, wherever its lines are wrapped.
#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.split_whitespace().collect::<Vec<_>>().join(" ").contains(part), "{part:?} is missing from:\n{text}");
}

#[test]
fn a_healthy_cluster_is_one_line_and_a_table() {
    let text = render(&cluster("peer", "127.0.0.1"), &Ring::default(), false);
    assert_eq!(text.lines().next(), Some("Health: OK (5 peers up)"));
    assert_contains(&text, "│ peer-1 ┆ 127.0.0.1:7401 ┆ up ┆ 59 min 59 s ┆ 4/4 ┆ 149/150 ┆ 123456789 │");
    assert!(text.ends_with('┘'), "{text}");
}

#[test]
fn wide_adds_sizes_counters_and_anti_entropy() {
    let reports = cluster("peer", "127.0.0.1");
    for part in ["5.0 GiB", "3.0 MiB of 1.0 GiB", "read repairs", "always", "peer-5: 149 of 150 partitions in sync"] {
        assert_contains(&render(&reports, &Ring::default(), true), part);
        assert!(!render(&reports, &Ring::default(), false).contains(part), "{part}");
    }
}

#[test]
fn repair_progress_sums_over_replicas_and_omits_an_empty_fetch() {
    let mut reports = cluster("peer", "127.0.0.1");
    first(&mut reports).member.incomplete_partitions = 40;
    assert_contains(&render(&reports, &Ring::default(), false), "peer-1: repair 73% done (0 of 0 exchanges); 40 of 150");

    let status = first(&mut reports);
    (status.member.exchanges_done, status.member.exchanges_needed) = (20, 80);
    status.exchanges.extend([2, 3].map(|id| ExchangeStatus {
        member: MemberId(id),
        partitions: 75,
        in_step: 0,
        all_within_ms: None,
        pulls: 10,
        keys: 600,
        sent_bytes: 1,
        received_bytes: 1 << 20,
    }));
    let text = render(&reports, &Ring::default(), false);
    assert_eq!(text.lines().next(), Some("Health: DEGRADED (1 peer repairing)"));
    assert_contains(&text, "peer-1: repair 80% done (20 of 80 exchanges), 1200 keys (2.0 MiB) fetched; 40 of 150 partitions");
}

#[test]
fn a_broken_link_or_an_unformed_peer_is_not_healthy() {
    let mut reports = cluster("peer", "127.0.0.1");
    first(&mut reports).links[0].up = false;
    first(&mut reports).member.cluster = None;
    for part in ["Health: DEGRADED (2 warnings)", "peer-1: no link to peer-2", "peer-1: not in a cluster yet"] {
        assert_contains(&render(&reports, &Ring::default(), false), part);
    }
}

#[test]
fn problems_fit_the_width_with_any_names_and_the_peer_count_comes_last() {
    let (long_name, long_host) = ("n".repeat(MEMBER_NAME_BYTES_MAX - 2), "h".repeat(MEMBER_ADDRESS_BYTES_MAX - 5));
    for mut reports in [cluster("peer", "127.0.0.1"), cluster(&long_name, "127.0.0.1"), cluster(&long_name, &long_host)] {
        let (member, name) = (MemberId(4), reports[3].name.clone());
        let message = format!("{}: connection refused", reports[3].address);
        reports[3].response = Err(Failure { kind: FailureKind::Unavailable, message, retry_after_ms: 0, reason: None });
        let status = first(&mut reports);
        status.links[2].up = false;
        status.member.alarms.push(["the disk is full"; 12].join(", "));
        (status.member.incomplete_partitions, status.member.scrub_damage, status.member.hints_full) = (40, 1, true);
        let hints = HintStatus { member, name, hints: 7, bytes: 700, oldest_ms: HINT_AGE_WARNING_MS, delivered: 0, in_flight: 0 };
        status.member.hints = vec![HintStatus { hints: 0, ..hints.clone() }, hints];
        status.gossip.others.push(MemberView {
            member,
            state: ViewState::Dead,
            since_ms: 9_000,
            generation: Generation(1),
            incarnation: 0,
            incomplete: 0,
            wall_offset_ms: None,
        });

        let text = render(&reports, &Ring::default(), false);
        assert!(text.lines().all(|line| line.chars().count() <= WIDTH), "{text}");
        for text in [text, render(&reports, &Ring::default(), true)] {
            assert_eq!(text.lines().next(), Some("Health: ALARM (1 alarm, 1 peer down, 1 peer repairing, 4 warnings)"));
            assert_eq!(text.lines().last(), Some("4 of 5 peers are up"));
            for part in ["ALARM: the disk", "-4 is down", "1 corrupt range", "7 pending hints", "long outage", "-4 is marked dead"]
            {
                assert_contains(&text, part);
            }
            assert!(!text.contains("delivered"), "{text}");
        }
    }
}

#[test]
fn a_cluster_is_degraded_while_a_peer_loads() {
    let mut reports = cluster("p", "h");
    reports[1].impairments.is_loading = true;
    let health = super::health_of(&reports, &Ring::default());
    assert_eq!(Vec::from_iter(health.findings().map(|finding| &*finding.text)), ["p-2 is loading its serial databases"]);
}

#[test]
fn the_minority_side_of_a_cut_counts_as_down_although_it_responds() {
    let mut reports = cluster("peer", "127.0.0.1");
    for report in &mut reports {
        let across = (1..=5).filter(|other| (*other <= 2) != (report.member.0 <= 2));
        let dead = |id| MemberView {
            member: MemberId(id),
            state: ViewState::Dead,
            since_ms: 9_000,
            generation: Generation(1),
            incarnation: 0,
            incomplete: 0,
            wall_offset_ms: None,
        };
        report.response.as_mut().unwrap().gossip.others.extend(across.map(dead));
    }
    assert_eq!([1, 2, 3, 4, 5].map(|id| super::zones::is_cut_off(MemberId(id), &reports)), [true, true, false, false, false]);
}

#[test]
fn a_peer_cannot_be_stopped_while_another_owner_is_not_dependable() {
    let founder =
        |id| MemberInfo { member: MemberId(id), name: format!("p-{id}"), address: format!("h:{id}"), zone: "z".into(), weight: 1 };
    let members = Vec::from_iter((1..=5).map(founder));
    let formed = Change::Formed {
        cluster: ClusterId(1),
        secret: [0; 16],
        partitions: 64,
        replicas: 3,
        placement_rule: PLACEMENT_RULE,
        founders: members.clone(),
    };
    let ring = Ring {
        members,
        topology: Topology::new(&formed, RingConfig::initial(&formed), None).map(Some).unwrap(),
        ..Ring::default()
    };
    let first_obstacle = |change: fn(&mut [Report])| {
        let mut reports = cluster("p", "h");
        change(&mut reports);
        obstacles("p-5", &reports, &ring).unwrap().into_iter().next().unwrap_or_default()
    };

    assert_eq!(first_obstacle(|reports| first(reports).member.alarms.push("any".into())), "");
    assert_eq!(first_obstacle(|reports| reports[4].impairments.is_disk_full = true), "");
    assert_eq!(first_obstacle(|reports| reports[0].impairments.is_disk_full = true), "p-1 has a full disk");
    assert_eq!(first_obstacle(|reports| first(reports).member.incomplete_partitions = 1), "p-1 is repairing");
    assert_eq!(first_obstacle(|reports| first(reports).gossip.clock_trouble = Some("ahead".into())), "p-1 has a wrong clock");
    assert_eq!(first_obstacle(|reports| reports[0].impairments.is_disk_stalled = true), "p-1 has a stalled disk");
    assert_eq!(first_obstacle(|reports| reports[0].impairments.is_loading = true), "p-1 is loading its serial databases");
    assert_eq!(first_obstacle(|reports| reports[0].impairments.is_out_of_memory = true), "p-1 has no memory left for new keys");
    assert_eq!(first_obstacle(|reports| reports.iter_mut().for_each(|report| report.impairments.is_out_of_memory = true)), "");

    let unfinished = "p-5 is repairing its log from the other owners, and might not start again before it has finished";
    assert_eq!(first_obstacle(|reports| reports[4].impairments.is_repairing_log = true), unfinished);
    assert_eq!(first_obstacle(|reports| reports[0].impairments.is_repairing_log = true), "");

    let hold_a_hint = |reports: &mut [Report]| {
        let backlog =
            HintStatus { member: MemberId(2), name: "p-2".into(), hints: 1, bytes: 1, oldest_ms: 0, delivered: 0, in_flight: 0 };
        first(reports).member.hints.push(backlog);
    };
    assert_eq!(first_obstacle(hold_a_hint), "p-2 has yet to receive hints");
}
