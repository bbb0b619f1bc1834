//! Structure-aware MessagePack mutations: replace, repeat or remove values, keeping array lengths consistent.

use crate::rng::SimRng;
use std::ops::Range;

/// A value's byte range and, if its parent is a fixarray, the offset of that array's marker.
struct Span {
    value: Range<usize>,
    fixarray: Option<usize>,
}

/// Locates all values, including nested ones, up to the first malformed one.
fn spans(body: &[u8]) -> Vec<Span> {
    let mut spans = Vec::new();
    let mut at = 0;
    while at < body.len() && spans.len() < 4_096 {
        match walk(body, at, None, 0, &mut spans) {
            Some(end) => at = end,
            None => break,
        }
    }
    spans
}

fn walk(body: &[u8], at: usize, fixarray: Option<usize>, depth: usize, spans: &mut Vec<Span>) -> Option<usize> {
    let marker = *body.get(at)?;
    let length = |bytes: usize| -> Option<usize> {
        Some(body.get(at + 1..at + 1 + bytes)?.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)))
    };
    let (head, content, elements) = match marker {
        0x80..=0x8f => (1, 0, 2 * usize::from(marker & 0x0f)),
        0x90..=0x9f => (1, 0, usize::from(marker & 0x0f)),
        0xa0..=0xbf => (1, usize::from(marker & 0x1f), 0),
        0xc4 | 0xd9 => (2, length(1)?, 0),
        0xc5 | 0xda => (3, length(2)?, 0),
        0xc6 | 0xdb => (5, length(4)?, 0),
        0xcc | 0xd0 => (2, 0, 0),
        0xcd | 0xd1 => (3, 0, 0),
        0xca | 0xce | 0xd2 => (5, 0, 0),
        0xcb | 0xcf | 0xd3 => (9, 0, 0),
        0xdc => (3, 0, length(2)?),
        0xdd => (5, 0, length(4)?),
        _ => (1, 0, 0),
    };
    let mut end = at.checked_add(head)?.checked_add(content)?;
    if end > body.len() || depth > 32 || spans.len() >= 4_096 {
        return None;
    }
    let index = spans.len();
    spans.push(Span { value: at..end, fixarray });
    for _ in 0..elements {
        end = walk(body, end, (marker & 0xf0 == 0x90).then_some(at), depth + 1, spans)?;
    }
    spans[index].value = at..end;
    Some(end)
}

/// Mutates one value of a body.
pub(super) fn mutate_structure(body: &mut Vec<u8>, other: &[u8], rng: &mut SimRng) {
    let (mine, theirs) = (spans(body), spans(other));
    if mine.is_empty() || theirs.is_empty() {
        return;
    }
    let span = rng.pick(&mine);
    let value = body[span.value.clone()].to_vec();
    let count = span.fixarray.map(|at| body[at] & 0x0f);
    match (rng.below(5), span.fixarray, count) {
        // Add an element: a duplicate, or one from the other input.
        (0, Some(array), Some(count @ 0..15)) => {
            body[array] = 0x90 | (count + 1);
            let more = if rng.chance(0.5) { value } else { other[rng.pick(&theirs).value.clone()].to_vec() };
            body.splice(span.value.end..span.value.end, more);
        }
        (1, Some(array), Some(count @ 1..)) => {
            body[array] = 0x90 | (count - 1);
            body.drain(span.value.clone());
        }
        // Repeat the element many times.
        (2, Some(array), Some(count)) if rng.chance(0.3) => {
            let more = rng.log_uniform(1, 1_000) as usize;
            body.splice(span.value.end..span.value.end, value.repeat(more));
            let total = u16::try_from(more).unwrap_or(u16::MAX) + u16::from(count);
            body.splice(array..=array, [0xdc, (total >> 8) as u8, total as u8]);
        }
        (3, ..) => {
            let numbers: [&[u8]; 6] =
                [b"\x00", b"\x7f", b"\xcc\xff", b"\xcd\xff\xff", b"\xce\xff\xff\xff\xff", b"\xcf\xff\xff\xff\xff\xff\xff\xff\xff"];
            body.splice(span.value.clone(), rng.pick(&numbers).iter().copied());
        }
        _ => {
            let replacement = other[rng.pick(&theirs).value.clone()].to_vec();
            body.splice(span.value.clone(), replacement);
        }
    }
}
