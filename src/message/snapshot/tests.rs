//! Laws of snapshots, and generators that other modules' tests share.

use super::*;
use crate::message::ObjectId;
use crate::vclock::version::Life;
use crate::vclock::{Actor, Dot, ExpiresAt, Path, element_name, render};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

/// All timestamps and expiry times of a random entry are below this.
pub(crate) const END_MS: u64 = 20;

pub(crate) fn version(path: &str, kind: Kind, value: impl Into<Bytes>) -> Version {
    let (dot, path) = (Dot { actor: Actor(1), counter: 1 }, Path::parse(path).unwrap());
    Version {
        dot,
        path,
        kind,
        value: value.into(),
        time: Timestamp(1),
        expires_at: ExpiresAt::NEVER,
        life: Life::OWN,
        whole: Default::default(),
    }
}

pub(crate) fn snapshot(versions: impl IntoIterator<Item = Version>) -> KeySnapshot {
    let number = |(counter, version): (u64, Version)| Version { dot: Dot { counter, ..version.dot }, ..version };
    KeySnapshot::new((1..).zip(versions).map(number).collect::<Versions>())
}

fn object(data: &[u8], id: u128) -> Version {
    let (id, length, checksum) = (ObjectId::new(b"k", id << 12), data.len() as u64, twox_hash::XxHash3_64::oneshot(data));
    let manifest = Manifest { length, checksum, content_type: String::new(), ..Manifest::empty(id, 4, 2) };
    version("", Kind::Typed, manifest.to_typed())
}

pub(crate) fn object_snapshot(data: &[u8]) -> KeySnapshot {
    snapshot([object(data, 1)])
}

/// Versions of every kind on a few paths, so that siblings, equal timestamps and expired counters are common.
pub(crate) fn random_snapshot(rng: &mut ChaCha8Rng) -> KeySnapshot {
    let versions = (0..rng.random_range(1..12)).map(|_| {
        let (path, number) = (["", "a", "a.b", "c"][rng.random_range(0..4)], rng.random_range(0..3u8));
        let mut version = match rng.random_range(0..10) {
            0 => version("", Kind::Bytes, vec![number]),
            1 => version("", Kind::Typed, Typed::new("a/b", &[number]).unwrap()),
            2 => object(&[number], rng.random()),
            3 => version(path, Kind::Scalar, number.to_string()),
            4 => version(path, Kind::Array, format!("[{number}]")),
            5 => version(path, Kind::EmptyMap, ""),
            6 => version(&format!("c.{}", element_name(&[0xfe + number / 2])), Kind::Element, ""),
            7 => version(path, Kind::Term, ""),
            _ => version(path, Kind::Amount, i64::from(number).to_le_bytes().to_vec()),
        };
        if version.kind == Kind::Term || (version.kind != Kind::Amount && rng.random_bool(0.3)) {
            version.expires_at = ExpiresAt::at(rng.random_range(1..END_MS));
        }
        version.dot.actor = Actor(rng.random_range(1..4));
        Version { time: Timestamp::from_wall_ms(rng.random_range(0..END_MS)), ..version }
    });
    snapshot(versions.collect::<Vec<_>>())
}

/// The results that reads find at a time, with and without last-writer-wins.
pub(crate) fn reads(entry: &Entry, wall_ms: u64) -> [impl PartialEq + std::fmt::Debug + use<>; 2] {
    [false, true].map(|lww| render(entry, &Path::ROOT, wall_ms, lww).map(|read| (read.value, read.conflicts, read.expiry_ms)))
}

#[test]
fn a_snapshot_reads_like_its_entry_from_then_on() {
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    for _ in 0..1_000 {
        let (source, taken_ms) = (random_snapshot(rng), rng.random_range(0..END_MS));
        let taken = KeySnapshot::of(source.entry(), taken_ms);
        assert_eq!(taken.validate(), Ok(()));
        assert_eq!(KeySnapshot::decode(&taken.encode()).ok(), (!taken.is_empty()).then(|| taken.clone()));
        (taken_ms..=END_MS)
            .for_each(|wall_ms| assert_eq!(reads(taken.entry(), wall_ms), reads(source.entry(), wall_ms), "{source:?}"));
    }
}

#[test]
fn parts_fit_their_limit_and_add_up_to_the_whole() {
    let rng = &mut ChaCha8Rng::seed_from_u64(2);
    for _ in 0..1_000 {
        let (whole, bytes_max, wall_ms) = (random_snapshot(rng), rng.random_range(0..400), rng.random_range(0..END_MS));
        let parts = whole.parts(bytes_max);
        let digest = |snapshot: &KeySnapshot| KeySnapshot::of(snapshot.entry(), wall_ms).digest();
        assert_eq!(parts.iter().map(digest).fold(0, u128::wrapping_add), digest(&whole), "{whole:?}");
        let joined = KeySnapshot::new(parts.iter().flat_map(KeySnapshot::live).cloned().collect::<Versions>());
        assert_eq!(reads(joined.entry(), wall_ms), reads(whole.entry(), wall_ms));
        let (objects, others) = parts.split_at(whole.objects().count());
        assert!(objects.iter().flat_map(KeySnapshot::objects).eq(whole.objects()));
        let is_indivisible = |part: &KeySnapshot| part.live().iter().all(|version| version.path == part.live()[0].path);
        assert!(others.iter().all(|part| part.encode().len() <= bytes_max || is_indivisible(part)));
    }
}

#[test]
fn the_digest_depends_on_contents_alone() {
    let base = version("a", Kind::Scalar, "1");
    let digest = |version: Version| snapshot([version]).digest();
    assert_eq!(digest(Version { time: Timestamp(9), ..base.clone() }), digest(base.clone()));
    assert_eq!(digest(object(b"x", 1)), digest(object(b"x", 2)));
    assert_ne!(digest(object(b"x", 1)), digest(object(b"y", 1)));
    let others = [version("b", Kind::Scalar, "1"), version("a", Kind::Scalar, "2"), version("a", Kind::Array, "1")];
    for other in others.into_iter().chain([Version { expires_at: ExpiresAt::at(1), ..base.clone() }]) {
        assert_ne!(digest(other), digest(base.clone()));
    }
    assert_eq!(digest(base), 0x0399_0a8d_df1d_d01c_8bfa_5882_b80a_7486, "clients and peers of different releases must agree on it");
}

#[test]
fn versions_that_no_write_produces_are_invalid() {
    let deep = format!("{}{}", "[".repeat(64), "]".repeat(64));
    assert_eq!(snapshot([version("", Kind::Array, deep.clone())]).validate(), Ok(()));
    for invalid in [
        version("a", Kind::Bytes, "x"),
        version("", Kind::Bytes, vec![0; crate::limits::VALUE_BYTES_MAX + 1]),
        version("", Kind::Typed, "\x09short"),
        version("", Kind::Typed, "\x06a/b\n;c"),
        version("a", Kind::Scalar, "1,\"injected\":2"),
        version("a", Kind::Scalar, " 1"),
        version("a", Kind::Scalar, "[]"),
        version("a", Kind::Array, "{}"),
        version("a", Kind::Array, deep),
        version("a", Kind::Amount, "1"),
        Version { expires_at: ExpiresAt::at(1), ..version("a", Kind::Amount, "12345678") },
        version("", Kind::Element, ""),
        version("a", Kind::EmptyMap, "x"),
    ] {
        assert!(snapshot([invalid.clone()]).validate().is_err(), "{invalid:?}");
    }
    let with_context = Entry::new([version("", Kind::Bytes, "x")], [Dot { actor: Actor(2), counter: 1 }].into_iter().collect());
    assert_eq!(
        [with_context, Entry::default()].map(|entry| KeySnapshot::decode(&pack(&entry))),
        [const { Err(SnapshotError::Shape) }; 2]
    );
}

#[test]
fn a_content_type_with_a_line_break_is_made_writable() {
    let stored = snapshot([version("", Kind::Typed, "\x06a/b\n;cdata")]);
    assert_eq!(KeySnapshot::of(stored.entry(), 0), snapshot([version("", Kind::Typed, "\x05a/b;cdata")]));
}
