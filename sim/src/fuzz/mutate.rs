//! Format-agnostic byte mutations.

use super::INPUT_BYTES_MAX;
use crate::rng::SimRng;

/// Boundary values of integers, varints and MessagePack markers.
const BOUNDARY_BYTES: [u8; 28] = [
    0x00, 0x01, 0x02, 0x10, 0x20, 0x30, 0x7f, 0x80, 0x81, 0x8f, 0x90, 0x91, 0x9f, 0xa0, 0xbf, 0xc0, 0xc1, 0xc2, 0xc4, 0xc6, 0xcc,
    0xcf, 0xd3, 0xd9, 0xdc, 0xdd, 0xdf, 0xff,
];

/// Varint edge cases: an overlong zero, maximum values and an overflow.
const VARINTS: [&[u8]; 7] = [
    b"\x80\x00",
    b"\xff\x7f",
    b"\x80\x80\x04",
    b"\xff\xff\xff\xff\x0f",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\x7f",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x02",
];

/// Applies one mutation. `other` is an input to splice from and `dictionary` is the target's dictionary.
pub fn mutate(input: &mut Vec<u8>, other: &[u8], dictionary: &[&[u8]], rng: &mut SimRng) {
    if input.is_empty() {
        input.extend_from_slice(&other[..other.len().min(rng.log_uniform(1, 64) as usize)]);
        return;
    }
    let length = input.len() as u64;
    let at = rng.below(length) as usize;
    match rng.below(16) {
        0 | 1 => input[at] ^= 1 << rng.below(8),
        2 => input[at] = *rng.pick(&BOUNDARY_BYTES),
        3 => input[at] = rng.next_u64() as u8,
        4 => {
            let delta = rng.between(1, 16) as u8;
            input[at] = if rng.chance(0.5) { input[at].wrapping_add(delta) } else { input[at].wrapping_sub(delta) };
        }
        5 => put_number(input, at, rng),
        6 => replace(input, at, 0, &[*rng.pick(&BOUNDARY_BYTES)]),
        7 => replace(input, at, rng.below(3) as usize, rng.pick::<&[u8]>(&VARINTS)),
        8 if !dictionary.is_empty() => replace(input, at, rng.below(5) as usize, rng.pick::<&[u8]>(dictionary)),
        9 => input.truncate(at),
        10 => {
            let end = input.len().min(at + rng.log_uniform(1, 64) as usize);
            input.drain(at..end);
        }
        11 => {
            let more: Vec<u8> = (0..rng.log_uniform(1, 32)).map(|_| rng.next_u64() as u8).collect();
            input.extend(more);
        }
        12 => {
            // Occasionally repeat the slice many times, to provoke large allocations.
            let chunk = random_chunk(input, rng);
            let times = if rng.chance(0.8) { 1 } else { rng.log_uniform(2, 2_000) as usize };
            let times = times.min(INPUT_BYTES_MAX.saturating_sub(input.len()) / chunk.len().max(1) + 1);
            replace(input, at, 0, &chunk.repeat(times));
        }
        13 => {
            let chunk = random_chunk(other, rng);
            let removed = if rng.chance(0.5) { chunk.len() } else { 0 };
            replace(input, at, removed, &chunk);
        }
        14 => {
            input.truncate(at);
            let from = rng.below(other.len() as u64 + 1) as usize;
            input.extend_from_slice(&other[from..]);
        }
        _ => {
            let to = rng.below(length) as usize;
            input.swap(at, to);
        }
    }
    input.truncate(INPUT_BYTES_MAX);
}

/// A random slice, with a length spread across orders of magnitude.
fn random_chunk(from: &[u8], rng: &mut SimRng) -> Vec<u8> {
    let at = rng.below(from.len() as u64) as usize;
    let length = rng.log_uniform(1, 256) as usize;
    from.iter().skip(at).take(length).copied().collect()
}

/// Replaces `removed` bytes at `at` with `replacement`.
fn replace(input: &mut Vec<u8>, at: usize, removed: usize, replacement: &[u8]) {
    let end = input.len().min(at + removed);
    input.splice(at..end, replacement.iter().copied());
}

/// Overwrites bytes with an integer that resembles a correct, off-by-one or huge length.
fn put_number(input: &mut [u8], at: usize, rng: &mut SimRng) {
    let left = (input.len() - at) as u64;
    let number =
        *rng.pick(&[0, 1, left, left.wrapping_sub(1), left + 1, left / 2, u64::MAX, u64::MAX >> 1, 1 << 31, 1 << 20, 1 << 16]);
    let width = 1 << rng.below(4);
    let bytes = if rng.chance(0.5) { number.to_le_bytes()[..width].to_vec() } else { number.to_be_bytes()[8 - width..].to_vec() };
    for (to, byte) in input[at..].iter_mut().zip(bytes) {
        *to = byte;
    }
}
