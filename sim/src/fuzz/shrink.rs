//! Minimises a failing input.

use super::Target;
use super::probe::{Property, run_input};

/// Maximum candidates to try.
const TRIES_MAX: usize = 20_000;

/// Removes and zeroes bytes while the input still violates `property`, and returns the smallest result.
pub fn shrink(target: &Target, input: &[u8], property: Property) -> Vec<u8> {
    let mut best = input.to_vec();
    let mut tries = 0;
    let mut is_better = |candidate: &mut Vec<u8>, best: &Vec<u8>| {
        let original = candidate.clone();
        let fails = |bytes: &[u8]| run_input(target, bytes).0.is_err_and(|failure| failure.property == property);
        tries += 1;
        if tries > TRIES_MAX {
            return false;
        }
        if fails(&original) {
            return true;
        }
        (target.fix_up)(candidate);
        (candidate.len(), &*candidate) < (best.len(), best) && fails(candidate)
    };
    loop {
        let before = best.clone();
        let mut length = best.len();
        while length > 0 {
            let mut at = 0;
            while at < best.len() {
                let mut candidate = best.clone();
                candidate.drain(at..best.len().min(at + length));
                if is_better(&mut candidate, &best) { best = candidate } else { at += length }
            }
            length /= 2;
        }
        let mut at = 0;
        while at < best.len() {
            let mut candidate = best.clone();
            candidate[at] = 0;
            if best[at] != 0 && is_better(&mut candidate, &best) {
                best = candidate;
            }
            at += 1;
        }
        if best == before {
            return best;
        }
    }
}
