//! Checks that the examples in spec/storage-format.md match the encoders and decode again.
//!
//! An example is a block that opens with ```` ```hex NAME ````. Each line has hex bytes, two spaces, and an explanation. The page
//! and this file must have the same set of examples.

use crate::consensus::{self, Delta, Register};
use crate::membership::paxos::Ballot;
use crate::membership::{RingConfig, RingState};
use crate::message::Lsn;
use crate::ring::{Change, ClusterId, MemberId, MemberInfo, PartitionId};
use crate::storage::checkpoint::{
    DedupLog, FileKind, GlobalEncoder, GlobalState, HEADER_BYTES as CHECKPOINT_HEADER_BYTES, Header, Manifest, ManifestEntry, Part,
    PartitionEncoder,
};
use crate::storage::index::Index;
use crate::storage::index::hints::Hint;
use crate::storage::log::corrupt_range::CorruptRange;
use crate::storage::log::frame::{encode_unstamped, size, stamp, verify};
use crate::storage::log::location::Location;
use crate::storage::log::moves::Moves;
use crate::storage::log::record::{Batch, DedupRecord, LoggedMember, Record};
use crate::storage::log::segment::{HEADER_BYTES, SegmentInfo, cold, decode_header, encode_header};
use crate::storage::meta::fences::Fences;
use crate::storage::meta::identity::{Identity, decode, encode};
use crate::storage::meta::members::Members;
use crate::vclock::version::{Life, Version};
use crate::vclock::{
    Actor, Deadline, Dot, DotSet, EXPIRY_PATH, Entry, ExpiresAt, Generation, Interval, Kind, Path, SignedContext, SigningKey,
    SigningKeys, Timestamp, Typed, decode_dot_set, encode_dot_set, pack, unpack,
};
use bytes::{Bytes, BytesMut};
use std::collections::BTreeMap;

const ADA: Actor = Actor(0xa1a2_a3a4_a5a6_a7a8);
const BOB: Actor = Actor(0xb1b2_b3b4_b5b6_b7b8);
const GENERATION: Generation = Generation(0x6553_f100);
const WALL_MS: u64 = 1_700_000_000_123;
const MEMBER: MemberId = MemberId(0x0011_2233_4455_6677_8899_aabb_ccdd_eeff);
const CLUSTER: ClusterId = ClusterId(0xc0c1_c2c3_c4c5_c6c7_c8c9_cacb_cccd_cecf);
const SEGMENT: SegmentInfo = SegmentInfo { id: 7, salt: 0x5a5b_5c5d_5e5f_6061, size: 1 << 20 };
const PARTITION: u16 = 152;
const KEYS: SigningKeys = SigningKeys { newest: SigningKey { number: 0, secret: *b"sixteen byte key" }, previous: None };

fn dot(actor: Actor, n: u64) -> Dot {
    Dot { actor, counter: GENERATION.base() | n }
}

fn version(dot: Dot, path: &str, kind: Kind, value: &'static str, time: u64) -> Version {
    let path = Path::parse(path).expect("a path");
    Version {
        dot,
        path,
        kind,
        value: Bytes::from_static(value.as_bytes()),
        time: Timestamp(time),
        expires_at: ExpiresAt::NEVER,
        life: Life::OWN,
        whole: Default::default(),
    }
}

fn at(milliseconds: u64) -> u64 {
    Timestamp::from_wall_ms(WALL_MS + milliseconds).0
}

fn plain_entry() -> Entry {
    Entry::new(vec![version(dot(ADA, 1), "", Kind::Bytes, "hello", at(0))], DotSet::new())
}

fn typed_entry() -> Entry {
    let mut version = version(dot(ADA, 6), "", Kind::Typed, "", at(0));
    version.value = Typed::new("image/png", b"\x89PNG").expect("a content type").as_packed().clone();
    Entry::new(vec![version], DotSet::new())
}

fn some_dots() -> DotSet {
    let mut seen: DotSet = [dot(BOB, 2)].into_iter().collect();
    seen.insert_interval(Interval { actor: ADA, first: GENERATION.base() | 1, last: GENERATION.base() | 4 });
    seen.insert_interval(Interval { actor: ADA, first: GENERATION.base() | 9, last: GENERATION.base() | 9 });
    seen
}

fn entry_with_context() -> Entry {
    let mut version = version(dot(ADA, 5), "", Kind::Scalar, "\"hi\"", at(0));
    version.expires_at = ExpiresAt::at(WALL_MS + 60_000);
    Entry::new(vec![version], [dot(BOB, 2)].into_iter().collect())
}

/// `{"name": {"first": "Ada", "last": "L"}}`, with two siblings of `name.last` and a superseded dot of Bob's.
fn document() -> Entry {
    let versions = vec![
        version(dot(ADA, 3), "name.first", Kind::Scalar, "\"Ada\"", at(0)),
        version(dot(ADA, 4), "name.last", Kind::Scalar, "\"L\"", at(0)),
        version(dot(BOB, 7), "name.last", Kind::Scalar, "\"B\"", at(2) + 1),
    ];
    Entry::new(versions, [dot(BOB, 2)].into_iter().collect())
}

fn with_life() -> Version {
    Version { life: Life(Timestamp(at(0))), ..version(dot(ADA, 2), "", Kind::Bytes, "hello", at(1)) }
}

fn with_deadline() -> Entry {
    let time = Timestamp(at(2));
    let expires_at = ExpiresAt::at(WALL_MS + 60_000);
    let deadline =
        Deadline { expires_at, time, last_born: Timestamp(at(0)), since_ms: WALL_MS, until: Timestamp(at(60_000)), digest: 0 };
    Entry::new(vec![with_life(), deadline.to_leaf(EXPIRY_PATH.clone()).stamp(dot(ADA, 3), time, expires_at)], DotSet::new())
}

fn encoded(seen: &DotSet) -> Vec<u8> {
    let mut out = Vec::new();
    encode_dot_set(seen, &mut out);
    out
}

fn change() -> Change {
    let founder =
        MemberInfo { member: MEMBER, name: "peer-1".into(), address: "127.0.0.1:7401".into(), zone: "default".into(), weight: 1 };
    let secret = *b"sixteen byte key";
    Change::Formed { cluster: CLUSTER, secret, partitions: 256, replicas: 3, placement_rule: 1, founders: vec![founder] }
}

/// Segment offset and LSN of the example records.
const RECORD_AT: (u64, Lsn) = (HEADER_BYTES, Lsn(42));

fn framed(record: &Record<'_>) -> Vec<u8> {
    let mut out = BytesMut::new();
    encode_unstamped(&mut out, record, SEGMENT.salt);
    stamp(&mut out, SEGMENT.salt, RECORD_AT.0, RECORD_AT.1);
    out.to_vec()
}

/// Adds an example of each record kind and checks that it round-trips.
fn records(examples: &mut BTreeMap<&'static str, Vec<u8>>) {
    let (entry, superseded, gone) = (pack(&plain_entry()), encoded(&[dot(BOB, 2)].into_iter().collect()), encoded(&some_dots()));
    let dedup_entry = DedupRecord {
        session: 0x1122_3344_5566_7788,
        number: 9,
        digest: 0x99aa_bbcc_ddee_ff00,
        wall_ms: WALL_MS,
        first_counter: dot(ADA, 1).counter,
        count: 1,
        covered: &superseded,
    };
    let plain = Record::Entry { partition: PARTITION, epoch: 0, key: b"user7", entry: &entry, gone: &[], retry: None };
    let removed = Record::Entry { partition: PARTITION, epoch: 0, key: b"user7", entry: &[], gone: &gone, retry: None };
    let partners: Vec<u8> = MEMBER.0.to_le_bytes().into_iter().chain([1]).collect();
    let mut batch = BytesMut::new();
    Batch::push(&mut batch, &Record::PartitionDropped { partition: PARTITION, epoch: 0 });
    Batch::push(&mut batch, &Record::Clock { partition: PARTITION, epoch: 1, clock: &gone });
    let targets = MEMBER.0.to_be_bytes();
    let ended: Vec<u8> = BOB.0.to_le_bytes().into_iter().chain((GENERATION.0 - 1).to_le_bytes()).collect();
    let logged = LoggedMember {
        member: MEMBER,
        actor: ADA,
        generation: GENERATION,
        nonce: 0xe1e2_e3e4_e5e6_e7e8,
        incarnation: 2,
        name: b"peer-1",
        address: b"127.0.0.1:7401",
        retired_actors: &ended,
    };
    let range = CorruptRange { segment: 6, from: 5_000, to: 5_128, first: Lsn(30), next: Lsn(32) };
    let (old, new) = (Location { segment: 6, offset: 512, class: 1 }, Location { segment: 9, offset: 2_048, class: 1 });
    let mut moves = BytesMut::new();
    Moves::push(&mut moves, PartitionId(PARTITION), b"user7", old, new);
    let state = RingState::new(RingConfig::initial(&change()), Some(ADA));
    let ring_state = state.encode();
    let change = rmp_serde::to_vec(&change()).expect("a membership change always serializes");
    for (name, record) in [
        ("record-entry", plain),
        (
            "record-entry-retry",
            Record::Entry { partition: PARTITION, epoch: 0, key: b"user7", entry: &entry, gone: &[], retry: Some(dedup_entry) },
        ),
        ("record-entry-gone", removed),
        ("record-delta", Record::Delta { partition: PARTITION, key: b"user7", entry: &entry, gone: &[], retry: None }),
        ("record-batch", Record::Batch(Batch::new(&batch).expect("a batch"))),
        ("record-clock", Record::Clock { partition: PARTITION, epoch: 0, clock: &gone }),
        (
            "record-hint",
            Record::Hint {
                partition: PARTITION,
                epoch: 0,
                since_ms: WALL_MS,
                hint_targets: &targets,
                key: b"user7",
                entry: &entry,
            },
        ),
        (
            "record-hint-paid",
            Record::HintDelivered { partition: PARTITION, epoch: 0, member: MEMBER.0, position: Lsn(41), key: b"user7" },
        ),
        ("record-membership", Record::Formation(&change)),
        ("record-ring-state", Record::RingState(&ring_state)),
        ("record-register", Record::Register { partition: PartitionId(PARTITION), register: &register(&entry).encode() }),
        ("record-partition-dropped", Record::PartitionDropped { partition: PARTITION, epoch: 0 }),
        ("record-mark", Record::Mark { durable: Lsn(41), generation: GENERATION, clean: true }),
        ("record-seal", Record::Seal { durable: Lsn(41), next: 8 }),
        ("record-fence", Record::Fence { actor: BOB, member: MEMBER, below: GENERATION }),
        ("record-member", Record::Member(logged)),
        ("record-healed", Record::Repaired { range, hints: 2, digest: 0xd1d2_d3d4_d5d6_d7d8 }),
        ("record-moved", Record::Moved { from: 6, to: cold(9), moves: Moves::new(&moves).expect("the moves are valid") }),
        ("record-standing", Record::Completeness { partition: PARTITION, epoch: 0, incomplete: true, partners: &partners }),
    ] {
        let bytes = framed(&record);
        assert_eq!(size(&bytes[..8], 1 << 20), Ok(bytes.len()), "{name}");
        assert_eq!(verify(&bytes, SEGMENT.salt, RECORD_AT.0), Ok(()), "{name}");
        assert!(verify(&bytes, SEGMENT.salt, RECORD_AT.0 + 8).is_err(), "{name} at another offset");
        assert_eq!(Record::read(&bytes), Ok((RECORD_AT.1, record)), "{name}");
        examples.insert(name, bytes);
    }
}

fn register(entry: &[u8]) -> Register {
    let (mut register, ballot) = (Register::BLANK, Ballot { round: 7, actor: ADA });
    let delta = Delta { key: Bytes::from_static(b"user7"), entry: Bytes::copy_from_slice(entry) };
    let batch = consensus::Batch::default().followed_by(ballot, WALL_MS * 1_000, vec![delta]);
    register.accept(ballot, batch).expect("nothing was promised");
    register
}

const CHECKPOINT_SALT: u64 = 0x6a6b_6c6d_6e6f_7071;

fn file_header(kind: FileKind, number: u64) -> Header {
    Header { version: 8, kind, number, salt: CHECKPOINT_SALT, actor: ADA, generation: GENERATION, position: Lsn(42) }
}

/// Adds the blocks of a checkpoint file as examples, named in order.
fn blocks(examples: &mut BTreeMap<&'static str, Vec<u8>>, file: &[u8], names: &[&'static str]) {
    let mut at = CHECKPOINT_HEADER_BYTES;
    for name in names {
        let size = size(&file[at..], (file.len() - at) as u64).expect("a block");
        assert_eq!(verify(&file[at..at + size], CHECKPOINT_SALT, at as u64), Ok(()), "{name}");
        examples.insert(name, file[at..at + size].to_vec());
        at += size;
    }
    assert_eq!(at + size(&file[at..], 1 << 20).expect("the last block"), file.len(), "unexpected blocks after {names:?}");
}

/// Adds the checkpoint file and manifest examples. The `checkpoint` tests cover decoding.
fn checkpoint(examples: &mut BTreeMap<&'static str, Vec<u8>>) {
    let (partition, key, mut index) = (PartitionId(PARTITION), Bytes::from_static(b"user7"), Index::default());
    index.apply_membership(change());
    let location = Location { segment: 7, offset: 512, class: 1 };
    index.update(partition, &key, None, &entry_with_context(), location);
    *index.partition_mut(partition).clock_mut() = some_dots();
    let packed = pack(&plain_entry());
    let hint = Hint { location, position: Lsn(41), ..Hint::new(&key, &plain_entry(), &packed, vec![MEMBER], WALL_MS) };
    index.hints_mut().set(&(partition, key), hint, std::iter::empty());
    let (header, budget) = (file_header(FileKind::Partition(PARTITION), 9), &mut { usize::MAX });
    let file = PartitionEncoder::new(&header, &mut index, partition, budget).advance(&mut index, budget).unwrap();
    examples.insert("image-header", file[..CHECKPOINT_HEADER_BYTES].to_vec());
    blocks(examples, &file, &["image-facts", "image-chunks", "image-contexts", "image-expiries", "image-hints"]);
    examples.insert("image-end", file[file.len() - 24..].to_vec());

    let mut dedup = DedupLog::default();
    let superseded = encoded(&[dot(BOB, 2)].into_iter().collect());
    let dedup_entry = DedupRecord {
        session: 0x1122_3344_5566_7788,
        number: 9,
        digest: 0x99aa_bbcc_ddee_ff00,
        wall_ms: WALL_MS,
        first_counter: dot(ADA, 1).counter,
        count: 1,
        covered: &superseded,
    };
    dedup.push(partition, &dedup_entry);
    let range = CorruptRange { segment: 6, from: 5_000, to: 5_128, first: Lsn(30), next: Lsn(32) };
    let (mut fences, members) = (Fences::default(), Members::default());
    fences.insert(BOB, MEMBER, GENERATION, Lsn(0));
    let view = GlobalState {
        membership: &[],
        ring_state: None,
        registers: &Default::default(),
        fences: &fences,
        members: &members,
        repaired: &[range].into(),
        dedup: &dedup,
    };
    let file = GlobalEncoder::new(&file_header(FileKind::Global, 10), &view, budget).advance(&dedup, budget).unwrap();
    blocks(examples, &file, &["image-fences", "image-retries", "image-gaps"]);

    let entry = |number, reflects| ManifestEntry { number, bytes: 1_000, position: Lsn(42), reflects: Lsn(reflects) };
    let entries = [(Part::Global, entry(10, 42)), (Part::Partition(PARTITION), entry(9, 50))].into();
    let manifest = Manifest { header: file_header(FileKind::Manifest, 11), entries }.encode();
    blocks(examples, &manifest, &["manifest-images"]);
}

/// Encodes every example and checks that it round-trips.
fn examples() -> BTreeMap<&'static str, Vec<u8>> {
    let mut examples = BTreeMap::new();
    let identity = Identity {
        cluster: Some(CLUSTER),
        segment: 7,
        sequence: 12,
        ..Identity::new(MEMBER, ADA).begin(Generation(GENERATION.0 - 1)).begin(GENERATION)
    };
    let node = encode(&identity)[..128].to_vec();
    assert_eq!(decode(&node), Some(Ok(identity)));
    examples.insert("node", node);

    let header = encode_header(SEGMENT, WALL_MS, false);
    assert_eq!(decode_header(&header, SEGMENT.id), Ok(SEGMENT));
    assert_eq!(header[..64], header[2_048..2_112], "the second copy");
    examples.insert("segment-header", header[..64].to_vec());

    for (name, entry) in [
        ("entry-plain", plain_entry()),
        ("entry-typed", typed_entry()),
        ("entry-context", entry_with_context()),
        ("entry-document", document()),
        ("entry-life", Entry::new(vec![with_life()], DotSet::new())),
        ("entry-deadline", with_deadline()),
    ] {
        let packed = pack(&entry);
        let unpacked = unpack(&packed).expect("the entry decodes");
        assert!(unpacked == entry && unpacked.context() == entry.context(), "{name}");
        examples.insert(name, packed.to_vec());
    }
    let seen = encoded(&some_dots());
    assert_eq!(decode_dot_set(&mut seen.as_slice()), Ok(some_dots()));
    examples.insert("seen", seen);

    let sealed = SignedContext { live: [dot(ADA, 9)].into_iter().collect(), context: some_dots() };
    let bytes = sealed.sign(&KEYS, b"user7");
    assert_eq!(SignedContext::verify(&bytes, &KEYS, b"user7"), Ok(sealed));
    examples.insert("sealed", bytes.to_vec());
    records(&mut examples);
    checkpoint(&mut examples);
    examples
}

/// Parses the page's examples, keyed by name.
fn examples_of(page: &str) -> BTreeMap<&str, Vec<u8>> {
    let mut found = BTreeMap::new();
    for block in page.split("```hex ").skip(1) {
        let (name, rest) = block.split_once('\n').expect("a name");
        let (block, _) = rest.split_once("```").expect("an end");
        let digits: String = block.lines().flat_map(|line| line.split("  ").next()).flat_map(str::split_whitespace).collect();
        let byte = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16).unwrap_or_else(|_| panic!("{name}: {digits}"));
        let bytes = (0..digits.len()).step_by(2).map(byte).collect();
        assert!(found.insert(name, bytes).is_none(), "{name} appears twice in the page");
    }
    found
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn documented_examples_match_the_encoders() {
    let page = examples_of(crate::manual::page("storage-format"));
    let code = examples();
    let mut wrong = String::new();
    for (name, bytes) in &code {
        if page.get(name) != Some(bytes) {
            let documented = page.get(name).map_or("nothing".into(), |bytes| hex(bytes));
            wrong += &format!("{name}:\n  the page has   {documented}\n  the code makes {}\n", hex(bytes));
        }
    }
    let unknown: Vec<_> = page.keys().filter(|name| !code.contains_key(*name)).collect();
    assert!(wrong.is_empty() && unknown.is_empty(), "examples without an encoder: {unknown:?}\n{wrong}");
}

#[test]
fn an_example_with_one_wrong_digit_is_noticed() {
    let page = crate::manual::page("storage-format");
    let original = examples_of(page);
    let at = page.find("```hex seen\n").expect("the example") + "```hex seen\n".len();
    let mut corrupted = page.to_string();
    corrupted.replace_range(at..at + 2, "7f");
    assert_ne!(examples_of(&corrupted)["seen"], original["seen"]);
}
