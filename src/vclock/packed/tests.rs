//! Property and golden tests of the entry encoding.

use super::plain::without_context;
use super::*;
use crate::limits::DOCUMENT_LEAVES_MAX;
use crate::long::sized;
use crate::vclock::testing::{check, entry, mangled, path, version};
use crate::vclock::version::{Life, Version};
use crate::vclock::{Actor, Dot, DotSet, ExpiresAt, Interval, Timestamp, leaves_from_json, prepare_edit, render, set};
use proptest::prelude::*;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use std::cell::Cell;

/// Stricter than `==`: the explicit contexts must match too.
fn same(a: &Entry, b: &Entry) -> bool {
    a == b && a.context() == b.context()
}

fn without_values(entry: &Entry) -> Entry {
    let (mut versions, context) = entry.clone().split();
    versions.iter_mut().for_each(|version| version.value = Bytes::new());
    Entry::new(versions, context)
}

#[test]
fn entry_round_trips() {
    let (plain_count, contexts) = (Cell::new(0), Cell::new(0));
    check("packed entries", 4_000, entry(), |entry| {
        let packed = pack(&entry);
        let unpacked = unpack(&packed).unwrap();
        prop_assert!(same(&unpacked, &entry));
        prop_assert_eq!(pack(&unpacked), packed);
        prop_assert!(same(&unpack(&pack_without_values(&entry)).unwrap(), &without_values(&entry)));
        plain_count.set(plain_count.get() + u32::from(entry.live().len() == 1 && entry.live()[0].path.is_root()));
        contexts.set(contexts.get() + u32::from(!entry.context().is_empty()));
        Ok(())
    });
    println!("  {} with one version at the root, {} with a context", plain_count.get(), contexts.get());
}

#[test]
fn an_entry_is_split_and_measured_without_decoding_it() {
    check("split entries", 1_000, entry(), |entry| {
        let packed = pack(&entry);
        let mut context = DotSet::new();
        let (rest, _) = split_context(&packed, |interval| context.insert_interval(interval)).unwrap();

        prop_assert_eq!(&context, entry.context());
        prop_assert_eq!(rest.pieces().concat(), pack(&Entry::new(entry.live().to_vec(), DotSet::new())));
        prop_assert_eq!(count_versions(&packed), Some(entry.live().len() as u64));
        prop_assert!(packed_bytes_min(&entry) <= packed.len());
        Ok(())
    });
}

#[test]
fn only_canonical_encodings_are_accepted() {
    let cases = sized(8_000, 40_000);
    let accepted = Cell::new(0u32);
    let property = |bytes: Bytes, path: Path| {
        // These must not panic on any input.
        let _ = (split_context(&bytes, drop), count_versions(&bytes));
        let (peeked, selected) = (plain(&bytes), select(&bytes, &path));
        if let Some((mut unpacker, context)) = Unpacker::if_larger(&bytes, 1) {
            let steps = std::iter::from_fn(|| (!unpacker.is_done()).then(|| unpacker.next(1 + bytes.len() % 3)));
            let in_steps = steps.collect::<Result<Vec<_>, _>>().map(|steps| Entry::from_sorted(steps.concat(), context));
            prop_assert_eq!(in_steps, unpack(&bytes));
        }
        if let Ok(entry) = unpack(&bytes) {
            accepted.set(accepted.get() + 1);
            prop_assert!(pack(&entry) == bytes, "{:?} unpacks to {:?}", bytes, entry);
            prop_assert!(selected.is_ok());
            let _ = render(&entry, &path, 0, false);
            let _ = render(&entry, &Path::ROOT, 0, true);
        } else {
            prop_assert_eq!(peeked, None);
        }
        Ok(())
    };
    check("mangled packed entries", cases, (mangled(entry().prop_map(|entry| pack(&entry))), path()), |(bytes, path)| {
        property(bytes.into(), path)
    });
    let random_inputs = (
        prop::sample::select(vec![PLAIN, PLAIN_CONTEXT, LEAVES]),
        prop::collection::vec(prop_oneof![3 => 0u8..4, 1 => any::<u8>()], 0..60),
    );
    check("random packed entries", cases / 2, (random_inputs, path()), |((tag, rest), path)| {
        property([&[tag][..], &rest].concat().into(), path)
    });
    println!("  {} of them were accepted", accepted.get());
    assert!(accepted.get() > cases / 8);
}

#[test]
fn truncation_or_bit_flip_never_decodes_to_the_same_entry() {
    let entry = document(40, 3);
    let packed = pack(&entry);
    for end in 0..packed.len() {
        assert!(unpack(&packed.slice(..end)).is_err(), "truncated at {end}");
    }
    let mut rejected = 0;
    for bit in 0..packed.len() * 8 {
        let mut bytes = packed.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        match unpack(&bytes.into()) {
            Ok(other) => assert!(!same(&other, &entry), "bit {bit}"),
            Err(_) => rejected += 1,
        }
    }
    println!("{} truncations, {} bit flips, {rejected} flips rejected", packed.len(), packed.len() * 8);
}

#[test]
fn plain_header_matches_the_entry() {
    check("plain entries", 4_000, (version(Just(Path::ROOT)), entry()), |(version, other)| {
        let version = Version { whole: Whole::NONE, ..version };
        let packed = pack(&Entry::new(vec![version.clone()], DotSet::new()));
        let with_context = pack(&Entry::new(vec![version.clone()], other.context().clone()));
        let mut context = DotSet::new();
        let header = plain_with_context(&with_context, |interval| context.insert_interval(interval)).unwrap();
        let stripped = without_context(&with_context, &header).pieces().concat();
        prop_assert_eq!((&stripped[..], &context), (&packed[..], other.context()));
        let PlainHeader { dot, kind, time, expiry_ms, value } = plain(&packed).unwrap();
        let value = packed.slice(value);
        prop_assert_eq!(
            Version {
                dot,
                path: Path::ROOT,
                kind,
                value,
                time,
                expires_at: ExpiresAt::from_stored(expiry_ms),
                life: version.life,
                whole: Default::default()
            },
            version
        );
        let is_plain = matches!(other.live(), [version] if version.path.is_root() && version.whole == Whole::NONE)
            && other.context().is_empty();
        prop_assert_eq!(plain(&pack(&other)).is_some(), is_plain);
        Ok(())
    });
}

#[test]
fn select_matches_filtering_the_full_entry() {
    let found = Cell::new(0u32);
    check("selections", 4_000, (entry(), path(), any::<prop::sample::Index>(), 0usize..4), |(entry, other, which, up)| {
        // Usually pick an existing path or one of its ancestors.
        let mut path = other;
        if !entry.live().is_empty() && up < 3 {
            path = entry.live()[which.index(entry.live().len())].path.clone();
            (0..up).for_each(|_| path = path.parent().unwrap_or_default());
        }
        let expected: Vec<Version> =
            entry.live().iter().filter(|v| path.contains(&v.path) || v.path.contains(&path)).cloned().collect();
        found.set(found.get() + u32::from(!expected.is_empty()));
        let selected = select(&pack(&entry), &path).unwrap();
        prop_assert!(same(&selected, &Entry::new(expected, entry.context().clone())));
        Ok(())
    });
    println!("  {} of them found something", found.get());
}

#[test]
fn selecting_finds_siblings_that_fill_more_than_a_block() {
    let version = |n, path: &str| Version {
        dot: Dot { actor: Actor(1), counter: n },
        path: Path::parse(path).unwrap(),
        kind: Kind::Scalar,
        value: Bytes::from(n.to_string()),
        time: Timestamp(n),
        expires_at: ExpiresAt::NEVER,
        life: Life::OWN,
        whole: Default::default(),
    };
    let versions =
        (1..=20).map(|n| version(n, "a")).chain((21..=90).map(|n| version(n, "b.c"))).chain([version(91, "b.d"), version(92, "c")]);
    let packed = pack(&Entry::new(versions.collect::<Vec<_>>(), DotSet::new()));
    for (path, count) in
        [("a", 20), ("b", 71), ("b.c", 70), ("b.c.x", 70), ("b.d", 1), ("b.e", 0), ("c.x.y", 1), ("0", 0), ("d", 0), ("", 92)]
    {
        assert_eq!(select(&packed, &Path::parse(path).unwrap()).unwrap().live().len(), count, "{path}");
    }
}

#[test]
fn duplicate_dot_is_rejected() {
    let version = |path: &str, n: u64| Version {
        dot: Dot { actor: Actor(1), counter: 1 << 32 | n },
        path: Path::parse(path).unwrap(),
        kind: Kind::Scalar,
        value: Bytes::from_static(b"1"),
        time: Timestamp(1 << 16),
        expires_at: ExpiresAt::NEVER,
        life: Life::OWN,
        whole: Default::default(),
    };
    // `Entry::new` removes duplicates, so forge one: decrementing the right byte turns dot 6 into dot 5.
    let packed = pack(&Entry::new(vec![version("a", 5), version("b", 9), version("c", 6)], DotSet::new()));
    let forged = (0..packed.len()).map(|at| {
        let mut bytes = packed.to_vec();
        bytes[at] = bytes[at].wrapping_sub(1);
        unpack(&bytes.into())
    });
    assert!(forged.into_iter().any(|result| result == Err(PackError::Duplicate)));
}

#[test]
fn oversized_counts_and_paths_are_rejected() {
    assert_eq!(unpack(&Bytes::new()).unwrap_err(), PackError::Truncated);
    assert_eq!(unpack(&Bytes::from_static(&[LEAVES, 0xff, 0xff, 0xff, 0x7f, 0, 0])).unwrap_err(), PackError::Truncated);
    assert_eq!(unpack(&Bytes::from_static(&[0; 40])).unwrap_err(), PackError::Form(0));

    // Each path shares about 4,000 bytes with the previous one, which is cheap to encode but large when decoded.
    let long = "x".repeat(3_990);
    let leaves = 20_000u32;
    let version = |n: u32| Version {
        dot: Dot { actor: Actor(1), counter: u64::from(n) },
        path: Path::from_segments([&long[..], &format!("{n:05}")]).unwrap(),
        kind: Kind::EmptyMap,
        value: Bytes::new(),
        time: Timestamp(0),
        expires_at: ExpiresAt::NEVER,
        life: Life::OWN,
        whole: Default::default(),
    };
    let packed = pack(&Entry::new((0..leaves).map(version).collect::<Vec<_>>(), DotSet::new()));
    assert_eq!(unpack(&packed).unwrap_err(), PackError::TooLarge);
}

/// Golden bytes. Changing any of them makes existing WALs unreadable.
#[test]
fn all_three_forms_match_golden_bytes() {
    let hex = |bytes: Bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let version = |path: &str, actor, generation: u64, n, ms: u64, logical, value: &'static str| Version {
        dot: Dot { actor: Actor(actor), counter: generation << 32 | n },
        path: Path::parse(path).unwrap(),
        kind: Kind::Scalar,
        value: Bytes::from_static(value.as_bytes()),
        time: Timestamp(ms << 16 | logical),
        expires_at: ExpiresAt::NEVER,
        life: Life::OWN,
        whole: Default::default(),
    };
    let plain = Version { kind: Kind::Bytes, ..version("", 0xaa, 0x68f0_0000, 7, 0x0199_0000_0000, 0, "hi") };
    let plain_hex = ["00000000000000aa", "68f0000000000007", "0199000000000000", "6869"].concat();
    assert_eq!(hex(pack(&Entry::new(vec![plain.clone()], DotSet::new()))), ["10", &plain_hex].concat());

    let mut context = DotSet::new();
    context.insert_interval(Interval { actor: Actor(0xbb), first: 3, last: 5 });
    context.insert_interval(Interval { actor: Actor(0xbb), first: 9, last: 9 });
    let context_hex = ["01", "00000000000000bb", "02", "0302", "0200"].concat();
    let expiring = Version { expires_at: ExpiresAt::at(1), ..plain };
    let (header, value) = plain_hex.split_at(48);
    let expected = ["28", header, "0000000000000001", "0e", &context_hex, value].concat();
    assert_eq!(hex(pack(&Entry::new(vec![expiring], context.clone()))), expected);

    let leaves = vec![
        version("name", 0xaa, 0x100, 8, 1_000, 0, "\"x\""),
        version("name.age", 0xbb, 0x200, 2, 1_005, 3, "1"),
        Version { expires_at: ExpiresAt::at(77), ..version("nape", 0xaa, 0x102, 9, 1_200, 0, "") },
    ];
    let table = ["02", "00000000000000aa", "02", "800208", "0109", "00000000000000bb", "01", "800402"].concat();
    let leaf = |parts: [&str; 2]| parts.concat();
    let first = leaf(["056e616d6500", "01" /* row 0 */]) + "00" + "00" + "03227822";
    let second = leaf(["050461676500", "51" /* row 2, logical */]) + "00" + "05" + "03" + "0131";
    let third = leaf(["0203706500", "29" /* row 1, expiry */]) + "00" + "c801" + "4d" + "00";
    let expected = ["30", "03", &context_hex, &table, "e807", &first, &second, &third].concat();
    assert_eq!(hex(pack(&Entry::new(leaves, context))), expected);
    assert_eq!(hex(pack(&Entry::default())), "30000000");
}

/// A nested document with `leaves` leaves, all written by one actor.
fn document(leaves: usize, seed: u64) -> Entry {
    let text: Vec<String> = (0..leaves).map(|leaf| format!(r#""field{:03}":{{"value":{}}}"#, leaf, seed + leaf as u64)).collect();
    entry_from_json(&format!("{{{}}}", text.join(",")), seed)
}

/// A document written whole by one actor.
fn entry_from_json(text: &str, seed: u64) -> Entry {
    let leaves = leaves_from_json(text.as_bytes(), &Path::ROOT).unwrap();
    let version = |(n, leaf): (u64, crate::vclock::Leaf)| {
        leaf.stamp(
            Dot { actor: Actor(seed << 48 | 0xabcd), counter: 1_760_000_000 << 32 | (n + 1) },
            Timestamp(1_760_000_000_000 << 16),
            ExpiresAt::NEVER,
        )
    };
    Entry::new((0..).zip(leaves).map(version).collect::<Vec<_>>(), DotSet::new())
}

/// Version metadata must stay within 12 bytes per leaf, regardless of the number of updates.
#[test]
fn version_data_stays_below_twelve_bytes_a_leaf_after_a_thousand_updates() {
    for leaves in [20, 1_000] {
        let mut rng = ChaCha8Rng::seed_from_u64(leaves as u64);
        let mut entry = document(leaves, 1);
        let mut now_ms = 1_760_000_000_000u64;
        // Actor, generation and sequence number. The sequence is shared with the partition's other keys.
        let mut actors: Vec<(u64, u64, u64)> = (0..3).map(|_| (rng.random(), now_ms / 1_000, 0)).collect();
        let mut generations = 3;
        let mut worst = 0.0f64;
        for update in 0..=1_000 {
            let packed = pack(&entry);
            assert!(same(&unpack(&packed).unwrap(), &entry));
            // Metadata is everything except the values and the prefix-compressed paths.
            let valueless = pack_without_values(&entry).len();
            let per_leaf = (valueless - path_bytes(&entry)) as f64 / leaves as f64;
            worst = worst.max(per_leaf);
            if update == 1_000 {
                println!(
                    "{leaves} leaves, 3 actors, {generations} generations, 1,000 updates: \
                     {per_leaf:.2} bytes per leaf (peak {worst:.2}); {} bytes in total",
                    packed.len()
                );
                break;
            }
            now_ms += rng.random_range(1..20_000);
            let actor = &mut actors[rng.random_range(0..3)];
            if rng.random_ratio(1, 15) {
                (actor.1, actor.2) = (now_ms / 1_000, 0);
                generations += 1;
            }
            actor.2 += rng.random_range(1..50);
            let dot = Dot { actor: Actor(actor.0), counter: actor.1 << 32 | actor.2 };
            let path = entry.live()[rng.random_range(0..leaves)].path.clone();
            let prepared = prepare_edit(&entry, &set(path, update.to_string().as_bytes()).unwrap());
            let (mut versions, context) = entry.split();
            versions.retain(|version| !prepared.covers.contains(&version.dot));
            versions.extend(prepared.leaves.into_iter().map(|leaf| leaf.stamp(dot, Timestamp(now_ms << 16), ExpiresAt::NEVER)));
            entry = Entry::new(versions, context);
        }
        assert!(worst <= 12.0, "{worst}");
    }
}

/// The encoded size of the paths, including their length fields.
fn path_bytes(entry: &Entry) -> usize {
    let mut previous: &[u8] = &[];
    let mut bytes = 0;
    for (index, version) in entry.live().iter().enumerate() {
        let path = version.path.as_bytes();
        let shared = previous.iter().zip(path).take_while(|(a, b)| a == b).count();
        assert!(path.len() < 128, "lengths of one byte each");
        bytes += if index % BLOCK_LEAVES == 0 { 1 + path.len() } else { 2 + path.len() - shared };
        previous = path;
    }
    bytes
}

#[test]
fn the_largest_document_packs_and_unpacks() {
    let text: Vec<String> = (0..DOCUMENT_LEAVES_MAX).map(|leaf| format!(r#""{leaf}":{}"#, leaf % 10)).collect();
    let entry = entry_from_json(&format!("{{{}}}", text.join(",")), 1);
    let packed = pack(&entry);
    assert!(same(&unpack(&packed).unwrap(), &entry));
    let at = Path::parse("777").unwrap();
    assert_eq!(select(&packed, &at).unwrap().live().len(), 1);
    println!("{DOCUMENT_LEAVES_MAX} leaves: {} bytes", packed.len());
}

#[test]
fn replacing_the_context_of_a_packed_entry_gives_the_same_bytes() {
    check("replaced contexts", 1_000, (entry(), entry()), |(entry, other)| {
        if entry.live().len() > 1 {
            let (unpacker, _) = Unpacker::if_larger(&pack(&entry), 1).unwrap();
            prop_assert_eq!(
                unpacker.with_context(other.context()),
                pack(&Entry::new(entry.live().to_vec(), other.context().clone()))
            );
        }
        Ok(())
    });
}
