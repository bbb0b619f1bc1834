//! Finds the value of a string in its encoded entry, for a GET.

use super::{Leaf, header};
use crate::vclock::packed::{VersionRef, plain};
use crate::vclock::{Deadline, EXPIRY_PATH, Kind, Newest};
use bytes::{Buf, Bytes};
use std::ops::Range;

/// The value of an entry that has only bytes at its root and at most a deadline, unless they have expired at `wall_ms` (Unix
/// milliseconds). Any other entry is returned as the error.
#[inline]
pub(crate) fn live_bytes(mut packed: Bytes, wall_ms: u64) -> Result<Bytes, Bytes> {
    let value = match plain(&packed) {
        Some(header) => header.is_bytes_at(wall_ms).then_some(header.value),
        None => beside_deadline(&packed, wall_ms),
    };

    let Some(value) = value else { return Err(packed) };
    packed.truncate(value.end);
    packed.advance(value.start);
    Ok(packed)
}

fn beside_deadline(packed: &[u8], wall_ms: u64) -> Option<Range<usize>> {
    let header = header(packed).ok().filter(|header| header.count == 2)?;
    let path = EXPIRY_PATH.as_bytes();

    // Both paths are known, so they are compared instead of decoded.
    let mut cursor = header.cursor(0).ok()?;
    cursor.rest = cursor.rest.strip_prefix(&[0])?;
    let string = cursor.next_leaf().ok().filter(|leaf| leaf.kind == Kind::Bytes)?;
    cursor.rest = cursor.rest.strip_prefix(&[0, path.len() as u8])?.strip_prefix(path)?;
    let Leaf { dot, kind, time, expires_at, life, whole, value, .. } = cursor.next_leaf().ok()?;

    let deadline = Deadline::decode(VersionRef { dot, path, kind, value: &header.body[value], time, expires_at, life, whole })?;
    let is_governed = deadline.governs(Newest { born: string.life.start(string.time), written: string.time }, string.expires_at);
    let body = packed.len() - header.body.len();
    (is_governed && !expires_at.has_passed(wall_ms)).then_some(body + string.value.start..body + string.value.end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::version::{Life, Version};
    use crate::vclock::{self, Actor, Dot, DotSet, Entry, ExpiresAt, Path, Timestamp, Value, pack, render};
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn it_finds_only_what_a_read_renders_and_survives_any_damage() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut found = 0;
        for _ in 0..2_000 {
            let [time, life, last_born, until] = [(); 4].map(|()| Timestamp(rng.random_range(0..4)));
            let [own_expiry, expires_at] = [(); 2].map(|()| ExpiresAt::from_stored(rng.random_range(0..4)));
            let [since_ms, wall_ms] = [(); 2].map(|()| rng.random_range(0..4));
            let dot = |counter| Dot { actor: Actor(counter), counter };
            let string = Version { life: Life(life), ..vclock::Leaf::bytes("value".into()).stamp(dot(1), time, own_expiry) };
            let deadline = Deadline { expires_at, time, last_born, since_ms, until, digest: 0 }.to_leaf(EXPIRY_PATH.clone());
            let entry = Entry::new(vec![string, deadline.stamp(dot(2), time, expires_at)], DotSet::new());

            if let Ok(value) = live_bytes(pack(&entry), wall_ms) {
                assert_eq!(render(&entry, &Path::ROOT, wall_ms, true).unwrap().value, Some(Value::Bytes(value)));
                found += 1;
            }

            let mut damaged = pack(&entry).to_vec();
            let at = rng.random_range(0..damaged.len());
            damaged[at] = rng.random();
            let _ = live_bytes(damaged.into(), wall_ms);
        }
        assert!(found > 200, "{found}");
    }
}
