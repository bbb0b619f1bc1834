//! Targets for dot sets, signed contexts and packed entries.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{examples, no_fix_up, typed};
use crate::rng::SimRng;
use bytes::Bytes;
use henge::unstable::limits::DOCUMENT_PATH_BYTES_MAX;
use henge::unstable::vclock::{
    Actor, Dot, DotSet, Entry, ExpiresAt, Interval, Kind, Leaf, Path, SignedContext, SigningKey, SigningKeys, Timestamp, Version,
    decode_dot_set, encode_dot_set, leaf_hash, leaves_from_json, pack, pack_without_values, plain, plain_with_context, render,
    select, unpack,
};

/// The signing key and data key used by the examples in spec/storage-format.md.
const KEYS: SigningKeys = SigningKeys { newest: SigningKey { number: 0, secret: *b"sixteen byte key" }, previous: None };
const KEY: &[u8] = b"user7";
const MAC_BYTES: usize = 16;

const DICTIONARY: &[&[u8]] = &[
    b"\x00\x00\x00\x00\x00\x00\x00\x00",
    b"\xff\xff\xff\xff\xff\xff\xff\xff",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
    b"a\x00",
];

pub(super) fn targets() -> Vec<Target> {
    let target = |name, seeds, check, mutate_structure, memory_max| Target {
        name,
        seeds,
        dictionary: DICTIONARY,
        fix_up: no_fix_up,
        mutate_structure,
        check,
        memory_max,
    };
    vec![
        target("seen", sets, check_dot_set, mutate_dot_set, dot_set_memory_max),
        Target { fix_up: re_sign, ..target("contexts", contexts, check_context, mutate_context, dot_set_memory_max) },
        target("entries", entries, check_entry, mutate_entry, leaves_memory_max),
    ]
}

/// Two bytes decode to a 16-byte interval, and a growing vector briefly needs three times its contents.
fn dot_set_memory_max(bytes: usize) -> usize {
    512 + 28 * bytes
}

/// Five bytes decode to a leaf of about 130 bytes with its slot and dot, plus vector growth. A path may share all but one byte with
/// the previous one, so paths have a separate limit: four maximum-size documents, also subject to vector growth.
fn leaves_memory_max(bytes: usize) -> usize {
    2_048 + 128 * bytes + (2_100 * bytes).min(12 * DOCUMENT_PATH_BYTES_MAX)
}

fn encoded(dots: &DotSet) -> Vec<u8> {
    let mut out = Vec::new();
    encode_dot_set(dots, &mut out);
    out
}

fn many_dots() -> DotSet {
    let mut dots = DotSet::new();
    for n in 0..40u64 {
        dots.insert_interval(Interval { actor: Actor(n % 5), first: n * 1_000, last: n * 1_000 + n % 3 * 300 });
    }
    dots.insert_interval(Interval { actor: Actor(u64::MAX), first: 0, last: u64::MAX });
    dots
}

fn sets() -> Vec<Vec<u8>> {
    let mut sets = examples("seen");
    sets.extend([encoded(&DotSet::new()), encoded(&many_dots())]);
    sets
}

fn contexts() -> Vec<Vec<u8>> {
    let more = [
        SignedContext::default(),
        SignedContext { live: many_dots(), context: DotSet::new() },
        SignedContext { live: DotSet::new(), context: many_dots() },
    ];
    examples("sealed").into_iter().chain(more.iter().map(|signed| signed.sign(&KEYS, KEY).to_vec())).collect()
}

fn entries() -> Vec<Vec<u8>> {
    let document = |text: &str| {
        let leaves = leaves_from_json(text.as_bytes(), &Path::ROOT).expect("a valid document");
        let version = |(n, leaf): (u64, Leaf)| {
            leaf.stamp(
                Dot { actor: Actor(n % 3), counter: (7 + n % 2) << 32 | (n + 1) },
                Timestamp(n << 15),
                ExpiresAt::from_stored(n % 4),
            )
        };
        Entry::new((0..).zip(leaves).map(version).collect::<Vec<_>>(), [Dot { actor: Actor(9), counter: 3 }].into_iter().collect())
    };
    let wide: Vec<String> = (0..40).map(|n| format!(r#""field{n}":{{"value":{n}}}"#)).collect();
    let long = format!(r#"{{"{}":{{"a":1,"b":2,"c":3}}}}"#, "long".repeat(300));
    let generated =
        ["{}", r#"{"a":{"b":[1],"c":"x"}}"#, &format!("{{{}}}", wide.join(",")), &long].map(|text| pack(&document(text)).to_vec());
    let typed = typed::seeds().into_iter().map(|value| {
        let leaf = Leaf { path: Path::ROOT, kind: Kind::Typed, value: value.into() };
        pack(&Entry::new(vec![leaf.stamp(Dot { actor: Actor(1), counter: 1 }, Timestamp(1), ExpiresAt::NEVER)], DotSet::new()))
            .to_vec()
    });
    examples("entry").into_iter().chain(generated).chain(typed).chain([pack(&Entry::default()).to_vec()]).collect()
}

fn decode_context(mut body: &[u8]) -> Option<SignedContext> {
    let (context, live) = (decode_dot_set(&mut body).ok()?, decode_dot_set(&mut body).ok()?);
    body.is_empty().then_some(SignedContext { live, context })
}

/// Re-signs a context if its body is well-formed.
fn re_sign(signed: &mut Vec<u8>) {
    let body = signed.get(2..signed.len().saturating_sub(MAC_BYTES));
    if let Some(decoded) = body.and_then(decode_context) {
        *signed = decoded.sign(&KEYS, KEY).to_vec();
    }
}

fn random_interval(rng: &mut SimRng) -> Interval {
    let first = rng.log_uniform(1, u64::MAX) - 1;
    let last = first.saturating_add(rng.log_uniform(1, 1 << 40) - 1);
    Interval { actor: Actor(if rng.chance(0.7) { rng.below(8) } else { rng.next_u64() }), first, last }
}

fn mutate_dot_set(input: &mut Vec<u8>, other: &[u8], rng: &mut SimRng) {
    let Ok(mut dots) = decode_dot_set(&mut input.as_slice()) else { return };
    for _ in 0..rng.log_uniform(1, 30) {
        dots.insert_interval(random_interval(rng));
    }
    if let Ok(other) = decode_dot_set(&mut &*other)
        && rng.chance(0.2)
    {
        if rng.chance(0.5) { dots.subtract(&other) } else { dots.union_with(&other) }
    }
    *input = encoded(&dots);
}

fn mutate_context(input: &mut Vec<u8>, other: &[u8], rng: &mut SimRng) {
    let Some(mut signed) = input.get(2..input.len().saturating_sub(MAC_BYTES)).and_then(decode_context) else { return };
    for _ in 0..rng.log_uniform(1, 8) {
        let interval = random_interval(rng);
        if rng.chance(0.5) { signed.live.insert_interval(interval) } else { signed.context.insert_interval(interval) }
    }
    if other.len() > input.len() && rng.chance(0.1) {
        signed.live = DotSet::new();
    }
    *input = signed.sign(&KEYS, KEY).to_vec();
}

/// Adds or removes a version, changes its kind, path, time or expiry, extends the context, or splices in another entry's versions.
fn mutate_entry(input: &mut Vec<u8>, other: &[u8], rng: &mut SimRng) {
    let Ok(entry) = unpack(&Bytes::copy_from_slice(input)) else { return };
    let (mut versions, mut context) = entry.split();
    let at = rng.below(versions.len() as u64) as usize;
    let other = unpack(&Bytes::copy_from_slice(other)).unwrap_or_default();
    match rng.below(8) {
        0 if !versions.is_empty() => {
            versions.remove(at);
        }
        1 if !versions.is_empty() => {
            let mut more = versions[at].clone();
            more.dot.counter = rng.next_u64() >> rng.below(64);
            versions.push(more);
        }
        2 if !versions.is_empty() => versions[at].time = Timestamp(rng.next_u64() >> rng.below(64)),
        3 if !versions.is_empty() => versions[at].expires_at = ExpiresAt::from_stored(rng.next_u64() >> rng.below(64)),
        4 if !versions.is_empty() => {
            let name: &str = rng.pick::<&str>(&["", "a", "b\u{1}\0", "long names take room"]);
            versions[at].path = versions[at].path.push(name).unwrap_or_default();
        }
        5 if !versions.is_empty() => {
            versions[at].kind = *rng.pick(&[
                Kind::Bytes,
                Kind::Scalar,
                Kind::Array,
                Kind::EmptyMap,
                Kind::Amount,
                Kind::Element,
                Kind::Term,
                Kind::Typed,
            ]);
        }
        6 if !versions.is_empty() && rng.chance(0.5) => {
            let words = [(); 4].map(|()| (rng.next_u64() >> rng.below(64)).to_le_bytes());
            versions[at] = Version { kind: Kind::Term, value: words.concat().into(), ..versions[at].clone() };
        }
        6 => {
            context.insert_interval(random_interval(rng));
        }
        _ => versions.extend(other.live().iter().take(40).cloned()),
    }
    *input = pack(&Entry::new(versions, context)).to_vec();
}

fn check_dot_set(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let mut rest = input;
    match probe.decode(|| decode_dot_set(&mut rest)) {
        Err(error) => Ok(Outcome::Rejected(outcome_class(&error.to_string(), &[]))),
        Ok(dots) if encoded(&dots) != input[..input.len() - rest.len()] => {
            Err(format!("accepted a non-canonical encoding of {dots:?}"))
        }
        Ok(dots) => Ok(Outcome::Accepted(outcome_class("seen", &[dots.interval_count(), dots.runs().count()]))),
    }
}

fn check_context(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    match probe.decode(|| SignedContext::verify(input, &KEYS, KEY)) {
        Err(error) => Ok(Outcome::Rejected(outcome_class(&error.to_string(), &[]))),
        Ok(signed) if signed.sign(&KEYS, KEY) != input => Err(format!("accepted a non-canonical encoding of {signed:?}")),
        Ok(_) if SignedContext::from_text(&SignedContext::to_text(input)).as_deref() != Ok(input) => {
            Err("the context does not round-trip through text".into())
        }
        Ok(signed) => {
            let sizes = [signed.live.interval_count(), signed.context.interval_count()];
            Ok(Outcome::Accepted(outcome_class("context", &sizes)))
        }
    }
}

fn check_entry(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let packed = Bytes::copy_from_slice(input);
    let (head, with_context) = probe.decode(|| (plain(&packed), plain_with_context(&packed, |_| {})));
    let fixed_path = Path::parse("a.b").expect("a valid path");
    let entry = match probe.decode(|| unpack(&packed)) {
        Ok(entry) => entry,
        Err(_) if head.is_some() || with_context.is_some() => return Err("the fast path accepts an invalid entry".into()),
        Err(error) => {
            // `select` may miss corruption outside the selected path, but must still be safe.
            let selected = probe.decode(|| select(&packed, &fixed_path)).is_ok();
            return Ok(Outcome::Rejected(outcome_class(&error.to_string(), &[usize::from(selected)])));
        }
    };
    if pack(&entry) != packed {
        return Err(format!("accepted a non-canonical encoding of {entry:?}"));
    }
    let bare =
        unpack(&pack_without_values(&entry)).map_err(|error| format!("cannot decode the entry packed without values: {error}"))?;
    if !bare.dots().eq(entry.dots()) {
        return Err("packing without values changes the dots".into());
    }
    let middle = entry.live().get(entry.live().len() / 2).map_or(&fixed_path, |version| &version.path);
    for path in [&fixed_path, middle] {
        let selected = probe.decode(|| select(&packed, path)).map_err(|error| format!("cannot select {path:?}: {error}"))?;
        let is_wanted = |version: &&Version| path.contains(&version.path) || version.path.contains(path);
        let wanted = entry.live().iter().filter(is_wanted).cloned().collect::<Vec<_>>();
        if selected.live() != wanted || selected.context() != entry.context() {
            return Err(format!("selecting {path:?} wrongly returns {selected:?}"));
        }
        // Render as a client read would.
        let _ = render(&entry, path, 1, false);
        let _ = render(&entry, path, 0, true);
    }
    let _ = (render(&entry, &Path::ROOT, 1, false), render(&entry, &Path::ROOT, 0, true), leaf_hash(KEY, &entry, &[7; 16]));
    let sizes = [usize::from(head.is_some()), entry.live().len(), entry.context().interval_count()];
    Ok(Outcome::Accepted(outcome_class("entry", &sizes)))
}
