//! A short fuzz run of every decoder, plus deliberately faulty decoders that test the fuzzer itself. `cargo sim fuzz` runs longer.

use sim::fuzz::{Failure, FuzzConfig, Outcome, Probe, Property, Report, Target, fuzz, outcome_class, run_input, shrink, targets};
use sim::rng::SimRng;

const CONFIG: FuzzConfig = FuzzConfig { runs: 3_000, seed: 1, jobs: 2, shows_progress: false };

/// A target for a toy format: `henge`, a length byte, then data.
fn toy_target(check: fn(&[u8], &mut Probe) -> Result<Outcome, String>) -> Target {
    Target {
        name: "wrong",
        seeds: || vec![b"henge\x04four".to_vec()],
        dictionary: &[],
        fix_up: |_| {},
        mutate_structure: |_: &mut Vec<u8>, _: &[u8], _: &mut SimRng| {},
        check,
        memory_max: |bytes| 64 + bytes,
    }
}

/// Strips the magic prefix and returns the length byte and the data.
fn split_header(input: &[u8]) -> Option<(u8, &[u8])> {
    input.strip_prefix(b"henge")?.split_first().map(|(count, rest)| (*count, rest))
}

fn accepted(bytes: usize) -> Result<Outcome, String> {
    Ok(Outcome::Accepted(outcome_class("read", &[bytes])))
}

fn panics(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let Some((count, rest)) = split_header(input) else { return Ok(Outcome::Rejected(0)) };
    // Deliberate bug: trusts the length.
    accepted(probe.decode(|| rest[..usize::from(count)].len()))
}

fn over_allocates(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let Some((count, rest)) = split_header(input) else { return Ok(Outcome::Rejected(0)) };
    // Deliberate bug: allocates before validating the length.
    let read = probe.decode(|| {
        let mut buffer: Vec<u8> = Vec::with_capacity(usize::from(count) * 8);
        buffer.extend(rest.iter().take(usize::from(count)));
        buffer
    });
    accepted(read.len())
}

fn ignores_trailing_bytes(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let Some((count, rest)) = split_header(input) else { return Ok(Outcome::Rejected(0)) };
    // Deliberate bug: ignores trailing bytes.
    let Some(read) = probe.decode(|| rest.get(..usize::from(count))) else { return Ok(Outcome::Rejected(1)) };
    let written = [b"henge", &[count][..], read].concat();
    if written == input { accepted(read.len()) } else { Err(format!("{written:?} instead of {input:?}")) }
}

fn correct_decoder(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let Some((count, rest)) = split_header(input) else { return Ok(Outcome::Rejected(0)) };
    let read = probe.decode(|| (rest.len() == usize::from(count)).then(|| rest.to_vec()));
    read.map_or(Ok(Outcome::Rejected(1)), |read| accepted(read.len()))
}

/// Fuzzes a decoder and returns the failure with its minimised input.
fn find_failure(check: fn(&[u8], &mut Probe) -> Result<Outcome, String>) -> Option<(Failure, Vec<u8>)> {
    let target = toy_target(check);
    let (input, failure) = fuzz(&[target], CONFIG).remove(0).failure?;
    let shortest = shrink(&target, &input, failure.property);
    assert_eq!(run_input(&target, &shortest).0.expect_err("the minimised input still fails").property, failure.property);
    Some((failure, shortest))
}

#[test]
fn faulty_decoders_are_caught_and_their_inputs_minimised() {
    let (failure, shortest) = find_failure(panics).expect("a panic");
    assert_eq!((failure.property, shortest.len()), (Property::NoPanic, 6), "{failure}");
    assert!(failure.message.contains("out of range"), "{failure}");
    let (failure, shortest) = find_failure(over_allocates).expect("too much memory");
    assert_eq!((failure.property, shortest.len()), (Property::Memory, 6), "{failure}");
    let (failure, shortest) = find_failure(ignores_trailing_bytes).expect("a round-trip failure");
    assert_eq!((failure.property, shortest), (Property::TargetCheck, b"henge\0\0".to_vec()), "{failure}");
    assert_eq!(find_failure(correct_decoder), None);
}

#[test]
fn peak_memory_is_measured_only_inside_a_probe() {
    let peak_memory = |check| run_input(&toy_target(check), b"").1;
    assert_eq!(peak_memory(|_, probe| accepted(probe.decode(|| vec![0u8; 1_000]).len())), 1_000);
    let sequential = |_: &[u8], probe: &mut Probe| {
        let read = probe.decode(|| {
            drop(vec![0u8; 1_000]);
            vec![1u8; 500].len()
        });
        accepted(read)
    };
    assert_eq!(peak_memory(sequential), 1_000);
    assert_eq!(peak_memory(|_, _| accepted(vec![0u8; 1_000].len())), 0);
}

#[test]
fn decoders_round_trip_without_panics_or_excess_memory() {
    let reports = fuzz(&targets::all(), CONFIG);
    for Report { name, runs, accepted, outcomes, failure, .. } in reports {
        assert_eq!(failure, None, "{name}");
        assert_eq!(runs, CONFIG.runs, "{name}");
        // Guard against a run that never gets past the first validity checks.
        assert!(
            accepted * 100 >= runs && accepted < runs && outcomes.len() >= 3,
            "{name}: {accepted} of {runs}, {}",
            outcomes.len()
        );
    }
}

#[test]
fn results_depend_on_the_seed_but_not_the_thread_count() {
    let target = targets::named("requests").expect("a target");
    let run = |seed, jobs| {
        let report = fuzz(&[target], FuzzConfig { seed, jobs, ..CONFIG }).remove(0);
        (report.accepted, report.outcomes, report.kept)
    };
    assert_eq!(run(3, 1), run(3, 2));
    assert_ne!(run(3, 2), run(4, 2));
}

#[test]
fn seed_inputs_decode() {
    for target in targets::all() {
        let seeds = (target.seeds)();
        let accepted = seeds.iter().filter(|seed| matches!(run_input(&target, seed).0, Ok(Outcome::Accepted(_)))).count();
        // The text corpora include invalid seeds.
        let min = if matches!(target.name, "documents" | "patches" | "paths" | "load") { seeds.len() / 2 } else { seeds.len() };
        assert!(accepted >= min, "{}: {accepted} of {}", target.name, seeds.len());
    }
}
