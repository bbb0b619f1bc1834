use super::intent::Intent;
use super::plan::Plan;
use super::survey::{Survey, resolve};
use super::wait::{Outcome, outcome};
use crate::cli::Exit;
use crate::membership::{
    Command, Consent, MemberReport, PROTOCOL, PartitionUsage, Resources, RingConfig, RingReport, Snapshot, Topology,
};
use crate::ring::{Change, ClusterId, MemberId, MemberInfo};

const PARTITIONS: u16 = 16;

fn founder(id: u128) -> MemberInfo {
    MemberInfo { member: MemberId(id << 96), name: format!("p{id}"), address: format!("host:{id}"), zone: String::new(), weight: 1 }
}

fn unformed(id: u128) -> RingReport {
    let resources = Resources { memory_free: 1 << 20, disk_free: None };
    RingReport {
        me: founder(id),
        ring: None,
        members: Vec::new(),
        resources,
        partitions: Vec::new(),
        database_keys: Vec::new(),
        reported_impairments: None,
    }
}

/// A cluster of `count` members, of which the first `live` respond. Each replica takes 1,000 bytes of disk and 100 of memory.
fn survey(count: u128, live: u128) -> Survey {
    survey_of(count, live, founder)
}

fn survey_of(count: u128, live: u128, founder: fn(u128) -> MemberInfo) -> Survey {
    let founders = (1..=count).map(founder).collect();
    let formed = Change::Formed {
        cluster: ClusterId::with_protocol(1, PROTOCOL),
        secret: [0; 16],
        partitions: PARTITIONS,
        replicas: 3,
        placement_rule: 1,
        founders,
    };
    let seen = |id| MemberReport {
        member: founder(id),
        is_live: id <= live,
        protocol: Some(PROTOCOL),
        is_awaited: false,
        progress: Default::default(),
    };
    let usage = |partition| PartitionUsage { partition, keys: 10, disk_bytes: 1_000, memory_bytes: 100, is_complete: true };
    let report = |id| RingReport {
        ring: Some(Snapshot { config: RingConfig::initial(&formed), formed: formed.clone() }),
        members: (1..=count).map(seen).collect(),
        partitions: (0..PARTITIONS).map(usage).collect(),
        ..unformed(id)
    };
    Survey::from_responses((1..=live).rev().map(|id| (founder(id).address, report(id))).collect()).unwrap()
}

fn contact(survey: &mut Survey) -> &mut RingReport {
    survey.reports.get_mut(&survey.contact).unwrap()
}

fn set_protocol(survey: &mut Survey, protocol: u16) {
    let mut config = survey.config().clone();
    config.protocol = protocol;
    survey.topology = Topology::new(&contact(survey).ring.as_ref().unwrap().formed, config.clone(), None).unwrap();
    contact(survey).ring.as_mut().unwrap().config = config;
}

fn plan(survey: &Survey, intent: &Intent, joiners: &[RingReport], consent: Consent) -> Result<Plan, Exit> {
    Plan::new(survey, joiners, intent.command(survey, joiners)?.unwrap(), consent)
}

fn join(survey: &Survey, joiners: &[RingReport]) -> Result<Plan, Exit> {
    plan(survey, &Intent::Join(Vec::new()), joiners, Consent::default())
}

#[track_caller]
fn assert_refused<T>(result: Result<T, Exit>, part: &str) {
    let message = result.err().expect("a refusal").message.unwrap();
    assert!(message.contains(part), "{message}");
}

#[test]
fn a_plan_counts_every_new_replica_and_warns_about_quorums() {
    let three = join(&survey(1, 1), &[unformed(2), unformed(3)]).unwrap();
    assert_eq!((three.partitions_moved, three.total(|transfer| transfer.bytes)), (16, 32_000));
    assert!(three.warnings.concat().contains("R = W = 1"));
    let two = join(&survey(1, 1), &[unformed(2)]).unwrap();
    assert!(two.warnings.concat().contains("tolerate no failure"));
    assert!(two.is_covered_by(&two) && !two.is_covered_by(&three));
}

fn set_replicas(survey: Survey, replicas: u8, consent: Consent) -> Result<Plan, Exit> {
    plan(&survey, &replicas_intent(replicas), &[], consent)
}

fn replicas_intent(replicas: u8) -> Intent {
    Intent::Set { members: Vec::new(), weight: None, zone: None, replicas: Some(replicas) }
}

#[test]
fn a_change_of_n_warns_about_numeric_quorums() {
    let raised = set_replicas(survey(5, 5), 5, Consent::default()).unwrap();
    assert_eq!((raised.partitions_moved, raised.total(|transfer| transfer.bytes)), (16, 32_000));
    assert!(raised.warnings.concat().contains("such as R = W = 2, no longer overlap"));
    let lowered = set_replicas(survey(5, 5), 1, Consent::default()).unwrap();
    assert!(["above 1 will be refused", "a lost disk"].iter().all(|part| lowered.warnings.concat().contains(part)));
    assert!(!lowered.is_covered_by(&raised));
}

#[test]
fn a_plan_warns_if_a_zone_could_no_longer_be_lost() {
    for (replicas, warns) in [(4, true), (5, false), (6, false)] {
        let in_three_zones = survey_of(6, 6, |id| MemberInfo { zone: format!("zone-{}", id % 3), ..founder(id) });
        let warnings = set_replicas(in_three_zones, replicas, Consent::default()).unwrap().warnings.concat();
        assert_eq!(warnings.contains("if one zone is lost"), warns, "N = {replicas}: {warnings}");
    }
}

#[test]
fn a_change_of_n_needs_enough_members() {
    assert_refused(set_replicas(survey(4, 4), 5, Consent::default()), "only 4 of 5 replicas");
    assert!(set_replicas(survey(4, 4), 5, Consent { fewer_replicas: true, data_loss: false }).is_ok());
    assert_eq!(replicas_intent(3).command(&survey(5, 5), &[]), Ok(None));
}

#[test]
fn the_outcome_of_a_change_of_n_is_recognized() {
    let started = set_replicas(survey(5, 5), 5, Consent::default()).unwrap().next;
    let cancelled = started.advanced().unwrap().after(&Command::Cancel).unwrap();
    for (mut config, expected) in [(started.clone(), Outcome::Complete), (cancelled, Outcome::Cancelled)] {
        while let Some(next) = config.advanced() {
            assert_eq!(outcome(&started, &config), None);
            config = next;
        }
        let following = config.after(&Command::Replicate(config.members.clone(), 2)).unwrap();
        assert_eq!([outcome(&started, &config), outcome(&started, &following)], [Some(expected); 2]);
    }
}

#[test]
fn receivers_need_memory_and_disk() {
    let with = |memory_free, disk| {
        join(&survey(2, 2), &[RingReport { resources: Resources { memory_free, disk_free: Some(disk) }, ..unformed(3) }])
    };
    assert!(with(1_600, 16_000).is_ok());
    assert_refused(with(1_599, 16_000), "p3 has too little memory");
    assert_refused(with(1_600, 15_999), "p3 has too little disk space");
    let mut full = survey(4, 4);
    full.reports.values_mut().for_each(|report| report.resources.memory_free = 0);
    assert_refused(plan(&full, &Intent::Leave(vec!["p4".into()]), &[], Consent::default()), "too little memory");
}

#[test]
fn an_incomplete_survivor_does_not_count() {
    let (mut survey, remove) = (survey(3, 2), Intent::Remove(vec!["p3".into()]));
    let consent = Consent { fewer_replicas: true, data_loss: false };
    assert_eq!(plan(&survey, &remove, &[], consent).unwrap().partitions_at_risk, 0);
    contact(&mut survey).partitions[5].is_complete = false;
    assert_refused(plan(&survey, &remove, &[], consent), "too few complete replicas of 1 partition");
    assert_eq!(plan(&survey, &remove, &[], Consent { data_loss: true, ..consent }).unwrap().partitions_at_risk, 1);
}

#[test]
fn a_change_uses_current_addresses() {
    let mut survey = survey(3, 3);
    contact(&mut survey).members[1].member.address = "moved:2".into();
    assert_eq!(join(&survey, &[unformed(4)]).unwrap().next.target()[1].address, "moved:2");
}

#[test]
fn an_upgrade_needs_current_binaries() {
    let mut survey = survey(3, 3);
    assert_eq!(Intent::Upgrade.command(&survey, &[]), Ok(None));

    set_protocol(&mut survey, PROTOCOL - 1);
    assert_eq!(Intent::Upgrade.command(&survey, &[]), Ok(Some(Command::Upgrade(PROTOCOL))));

    contact(&mut survey).members[1].protocol = Some(PROTOCOL - 1);
    assert_refused(Intent::Upgrade.command(&survey, &[]), "upgrade henge on p2");
}

#[test]
fn a_removal_warns_about_the_upgrade_that_it_sets_off() {
    let mut survey = survey(4, 3);
    set_protocol(&mut survey, 7);
    let removal = plan(&survey, &Intent::Remove(vec!["p4".into()]), &[], Consent::default()).unwrap();
    assert!(removal.warnings.iter().any(|text| text.ends_with("a release without protocol 9")), "{:?}", removal.warnings);
}

#[test]
fn a_shared_name_is_ambiguous() {
    let members = [founder(1), MemberInfo { name: "p1".into(), ..founder(2) }];
    assert_refused(resolve(&members, "p1"), "matches 2 members");
    assert_refused(resolve(&members, "0000"), "matches 0 members");
    for text in ["p1-00000002", "00000002", "host:2"] {
        assert_eq!(resolve(&members, text), Ok(founder(2).member));
    }
}

#[test]
fn the_outcome_is_recognized_even_after_the_next_change_has_begun() {
    let reshape = |config: &RingConfig, count| config.after(&Command::Reshape((1..=count).map(founder).collect())).unwrap();
    let started = reshape(survey(3, 3).config(), 5);
    let prepared = started.advanced().unwrap();
    for (mut config, expected) in [
        (started.clone(), Outcome::Complete),
        (started.after(&Command::Cancel).unwrap(), Outcome::Cancelled),
        (prepared.after(&Command::Cancel).unwrap(), Outcome::Cancelled),
        (prepared.after(&Command::Remove([founder(1).member].into())).unwrap(), Outcome::Complete),
        (prepared.after(&Command::Remove([founder(5).member].into())).unwrap(), Outcome::Altered),
    ] {
        while let Some(next) = config.advanced() {
            assert_eq!(outcome(&started, &config), None);
            config = next;
        }
        assert_eq!([outcome(&started, &config), outcome(&started, &reshape(&config, 6))], [Some(expected); 2]);
    }
}

#[test]
fn too_few_partitions_get_a_warning_with_a_count_that_suffices() {
    for (partitions, members, advice) in
        [(1, 3, None), (256, 76, None), (256, 77, Some(512)), (256, 200, Some(1_024)), (8, 4, Some(16))]
    {
        let warning = crate::cli::form::too_few_partitions(partitions, 3, members);
        let advised =
            warning.map(|text| text.split(' ').skip_while(|word| *word != "--partitions").nth(1).unwrap().parse().unwrap());
        assert_eq!(advised, advice, "{partitions} for {members}");
    }
}
