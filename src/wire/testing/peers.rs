//! Samples of background peer traffic: gossip, anti-entropy and fences.

use super::*;

pub(super) fn fences(operation: OperationId) -> Vec<Sample> {
    vec![
        Sample::Message(PeerMessage::FenceAsk(FenceAsk {
            operation,
            actor: dot(1).actor,
            member: member(2),
            below: attempt().generation,
        })),
        Sample::Message(PeerMessage::FencePromise(FencePromise {
            operation,
            actor: dot(1).actor,
            below: attempt().generation,
            hinted: vec![7, 255],
        })),
        Sample::Message(PeerMessage::ActorAsk(ActorAsk { actor: dot(1).actor })),
        Sample::Message(PeerMessage::ActorDenial(ActorDenial { actor: dot(1).actor })),
        Sample::Message(PeerMessage::Agreed(Agreed { operation, complete: true })),
        Sample::Message(PeerMessage::Confirm(Confirm { operation, sums: vec![(PartitionId(7), 0), (PartitionId(255), u64::MAX)] })),
        Sample::Message(PeerMessage::Confirmed(Confirmed { operation, others: vec![1] })),
    ]
}

pub(super) fn exchange(exchange: ExchangeMessage) -> Sample {
    Sample::Message(PeerMessage::Exchange(Box::new(exchange)))
}

/// The messages of a pull, in the order of their kinds.
pub(super) fn pull() -> Vec<ExchangeMessage> {
    let pull = OperationId(0x6553_f100_0000_0007);
    let dot_set: DotSet = [dot(1), dot(2), dot(4)].into_iter().collect();
    let (user7, user8) = (Bytes::from_static(b"user7"), Bytes::from_static(b"user8"));
    vec![
        ExchangeMessage::Compare(Compare { pull, partition: 152, known: u64::MAX, snapshot: 0, page: 0 }),
        ExchangeMessage::Compared(Compared {
            pull,
            page: 0,
            count: 1_000,
            sum: 0x99aa_bbcc_ddee_ff00,
            digest: 0x1122_3344_5566_7788,
            clock: Some(dot_set.clone()),
            contexts: vec![KeyContext { key: user7.clone(), hash: 9, context: [dot(9)].into_iter().collect() }],
            snapshot: 3,
            complete: true,
        }),
        ExchangeMessage::Walk(Walk {
            pull,
            ask: 1,
            partition: 152,
            prefixes: vec![
                Prefix { bytes: vec![], odd: false },
                Prefix { bytes: b"user0".to_vec(), odd: true },
                Prefix { bytes: b"user7".to_vec(), odd: false },
            ],
        }),
        ExchangeMessage::Walked(Walked {
            pull,
            ask: 1,
            steps: vec![
                Step::Sums { beyond: vec![7, 5, 7], own: None, sums: vec![(3, 1 << 63), (15, 5)] },
                Step::Sums { beyond: vec![], own: Some(7), sums: vec![(0, 1)] },
                Step::Keys(vec![(Bytes::new(), 1), (Bytes::from_static(b"8"), u64::MAX)]),
            ],
        }),
        ExchangeMessage::FetchEntries(FetchEntries { pull, ask: 2, partition: 152, known: 5, keys: vec![user7, user8] }),
        ExchangeMessage::Entries(Entries {
            pull,
            ask: 2,
            digest: 0x1122_3344_5566_7788,
            clock: Some(dot_set),
            entries: vec![(0, Bytes::from_static(b"packed"))],
            unreadable: vec![1],
        }),
        ExchangeMessage::Declined(Declined { pull, reason: "stone-2 does not own partition 7".into() }),
    ]
}

pub(super) fn gossip(message: Gossip) -> Sample {
    Sample::Message(PeerMessage::Gossip(Box::new(message)))
}

pub(super) fn probe(news: Vec<MemberUpdate>) -> Probe {
    Probe { number: 0x6553_f100_0000_0007, wall_ms: 1_700_000_000_000, digest: 0x0102_0304_0506_0708, news }
}

pub(super) fn rank() -> Rank {
    Rank { actors: 1, generation: Generation(0x6553_f100), incarnation: 2 }
}

pub(super) fn record() -> MemberRecord {
    MemberRecord {
        member: member(1),
        actor: Actor(0xa1a2_a3a4_a5a6_a7a8),
        retired_actors: vec![RetiredActor { actor: Actor(7), last: Generation(0x6553_f000) }],
        generation: Generation(0x6553_f100),
        nonce: 0x1112_1314_1516_1718,
        incarnation: 2,
        name: "stone-1".into(),
        address: "10.0.0.1:7400".into(),
        incomplete: 3,
    }
}
