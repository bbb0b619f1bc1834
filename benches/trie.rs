//! Compares the trie with `BTreeMap` and `hashbrown`: bytes per key, and inserts and gets per second.
//!
//! `cargo bench --bench trie [-- KEYS [ROUNDS]]` defaults to 1,000,000 keys and 3 rounds. All structures get the same keys in
//! random order, 256 partitions and 24-byte values; the maps hold boxed keys. Each runs in its own child process, so that none
//! reuses another's memory. Rates are per second of user plus system CPU time, which is least affected by other load. Results are
//! medians across rounds; ratios are computed within a round.

use henge::unstable::storage::trie::{Slot, Trie};
use std::collections::BTreeMap;
use std::process::Command;

const PARTITIONS: usize = 256;
const STRUCTURES: [&str; 3] = ["trie", "BTreeMap", "hashbrown"];
const SHAPES: [&str; 2] = ["random", "user"];

/// With hashbrown's default hasher. Enabling that feature instead would make the tests compile henge a second time.
type HashMap = hashbrown::HashMap<Box<[u8]>, Slot, foldhash::fast::RandomState>;

/// An index under test.
trait Index: Default {
    fn insert(&mut self, key: &[u8], slot: Slot);
    fn get(&self, key: &[u8]) -> Option<Slot>;
    /// Self-reported memory use in bytes, or 0 if not tracked.
    fn bytes(&self) -> usize {
        0
    }
}

impl Index for Trie {
    fn insert(&mut self, key: &[u8], slot: Slot) {
        Trie::insert(self, key, slot);
    }
    fn get(&self, key: &[u8]) -> Option<Slot> {
        Trie::get(self, key)
    }
    fn bytes(&self) -> usize {
        Trie::bytes(self)
    }
}

impl Index for BTreeMap<Box<[u8]>, Slot> {
    fn insert(&mut self, key: &[u8], slot: Slot) {
        BTreeMap::insert(self, key.into(), slot);
    }
    fn get(&self, key: &[u8]) -> Option<Slot> {
        BTreeMap::get(self, key).copied()
    }
}

impl Index for HashMap {
    fn insert(&mut self, key: &[u8], slot: Slot) {
        HashMap::insert(self, key.into(), slot);
    }
    fn get(&self, key: &[u8]) -> Option<Slot> {
        HashMap::get(self, key).copied()
    }
}

/// Results from one child process.
#[derive(Clone, Copy, Default)]
struct Measurement {
    /// Resident bytes per key, excluding the key itself.
    resident: f64,
    /// The same, as reported by the structure.
    reported: f64,
    inserts: f64,
    gets: f64,
}

fn mix(number: u64) -> u64 {
    let mut z = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// The `index`-th key in pseudorandom order. Generated on demand, since storing ten million keys would distort the measurement.
fn key<'buffer>(shape: &str, index: u64, count: u64, salt: u64, buffer: &'buffer mut [u8; 24]) -> &'buffer [u8] {
    let number = shuffled(index, count, salt);
    if shape == "random" {
        buffer[..8].copy_from_slice(&mix(number).to_be_bytes());
        buffer[8..16].copy_from_slice(&mix(!number).to_be_bytes());
        return &buffer[..16];
    }
    *buffer = *b"user:00000000:profile\0\0\0";
    let mut left = number;
    for digit in buffer[5..13].iter_mut().rev() {
        *digit += (left % 10) as u8;
        left /= 10;
    }
    &buffer[..21]
}

/// A permutation of 0..count: a Feistel network over the next even power of two, repeated until the number is below `count`.
fn shuffled(index: u64, count: u64, salt: u64) -> u64 {
    let half = (64 - (count - 1).leading_zeros()).div_ceil(2);
    let mask = (1u64 << half) - 1;
    let mut number = index;
    loop {
        let (mut left, mut right) = (number >> half, number & mask);
        for round in 0..3 {
            (left, right) = (right, left ^ (mix(right ^ (salt + round) << 40) & mask));
        }
        number = left << half | right;
        if number < count {
            return number;
        }
    }
}

/// Maps a key to a partition with an arbitrary hash.
fn partition(key: &[u8]) -> usize {
    let folded = key.chunks(8).fold(7, |hash, part| {
        let mut eight = [0; 8];
        eight[..part.len()].copy_from_slice(part);
        mix(hash ^ u64::from_le_bytes(eight))
    });
    folded as usize % PARTITIONS
}

fn slot(number: u64) -> Slot {
    let hash = mix(number);
    Slot { hash, segment: number as u32, offset: hash as u32, count: number as u32, author: 1, class: 2, flags: 0 }
}

/// Seconds of CPU time of this process (the kernel's clock ticks are 100 a second). Wall-clock time where there is no `/proc`.
fn cpu_seconds() -> f64 {
    let Ok(stat) = std::fs::read_to_string("/proc/self/stat") else {
        return std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs_f64();
    };
    let fields: Vec<&str> = stat[stat.rfind(')').expect("the name is in brackets") + 2..].split(' ').collect();
    (fields[11].parse::<f64>().expect("user ticks") + fields[12].parse::<f64>().expect("system ticks")) / 100.0
}

fn resident_bytes() -> f64 {
    let ps =
        std::process::Command::new("ps").args(["-o", "rss=", "-p", &std::process::id().to_string()]).output().expect("ps runs");
    String::from_utf8_lossy(&ps.stdout).trim().parse::<f64>().expect("a number of KiB") * 1_024.0
}

/// Runs in the child: builds one structure, looks up every key in a different order, and prints the results.
fn measure<D: Index>(shape: &str, count: u64) {
    let mut buffer = [0; 24];
    // Measure key generation, to subtract it later.
    let start = cpu_seconds();
    let mut sink = 0;
    for index in 0..count {
        sink ^= partition(key(shape, index, count, 1, &mut buffer));
    }
    let keygen_seconds = cpu_seconds() - start;
    let mut indexes: Vec<D> = (0..PARTITIONS).map(|_| D::default()).collect();
    let resident = resident_bytes();
    let start = cpu_seconds();
    for index in 0..count {
        let key = key(shape, index, count, 1, &mut buffer);
        indexes[partition(key)].insert(key, slot(index));
    }
    let insert_seconds = cpu_seconds() - start - keygen_seconds;
    let resident = resident_bytes() - resident;
    let start = cpu_seconds();
    let mut found = 0;
    for index in 0..count {
        let key = key(shape, index, count, 1 << 20, &mut buffer);
        found += u64::from(indexes[partition(key)].get(key).is_some_and(|slot| slot.author == 1));
    }
    let get_seconds = cpu_seconds() - start - keygen_seconds;
    assert_eq!(found, count, "every key is found (sink {sink})");
    let key_bytes = key(shape, 0, count, 1, &mut buffer).len() as f64;
    let reported = indexes.iter().map(Index::bytes).sum::<usize>() as f64;
    let per_key = |bytes: f64| bytes / count as f64 - key_bytes;
    println!("{} {} {} {}", per_key(resident), per_key(reported), count as f64 / insert_seconds, count as f64 / get_seconds);
}

/// Runs this program again for one structure.
fn measure_in_child(structure: &str, shape: &str, count: u64) -> Measurement {
    let program = std::env::current_exe().expect("the executable's path");
    let output = Command::new(program).args(["child", structure, shape, &count.to_string()]).output().expect("a child starts");
    assert!(output.status.success(), "{structure} {shape}: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).expect("UTF-8 output");
    let values: Vec<f64> = text.split_whitespace().map(|metric| metric.parse().expect("a number")).collect();
    Measurement { resident: values[0], reported: values[1], inserts: values[2], gets: values[3] }
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|argument| argument != "--bench").collect();
    let number = |at: usize, default: u64| arguments.get(at).map_or(default, |text| text.parse().expect("a number"));
    if arguments.first().is_some_and(|first| first == "child") {
        let (shape, count) = (arguments[2].as_str(), number(3, 0));
        return match arguments[1].as_str() {
            "trie" => measure::<Trie>(shape, count),
            "BTreeMap" => measure::<BTreeMap<Box<[u8]>, Slot>>(shape, count),
            _ => measure::<HashMap>(shape, count),
        };
    }
    let (count, rounds) = (number(0, 1_000_000).max(2), number(1, 3).max(1));
    println!("{count} keys in {PARTITIONS} partitions, 24-byte values, median of {rounds}; bytes are per key, excluding the key");
    println!("(random: 16 bytes; user: user:00000123:profile, 21 bytes; ×: relative to BTreeMap, within a round)\n");
    println!("| keys   | structure | resident B |  reported B | M inserts/s |     × |  M gets/s |     × |");
    println!("|--------|-----------|-----------:|------------:|------------:|------:|----------:|------:|");
    for shape in SHAPES {
        let measured: Vec<[Measurement; 3]> =
            (0..rounds).map(|_| STRUCTURES.map(|structure| measure_in_child(structure, shape, count))).collect();
        for (at, structure) in STRUCTURES.iter().enumerate() {
            let median_of = |metric: fn(&Measurement) -> f64| median(measured.iter().map(|round| metric(&round[at])));
            let ratio =
                |metric: fn(&Measurement) -> f64| median(measured.iter().map(|round| metric(&round[at]) / metric(&round[1])));
            let reported = if *structure == "trie" { format!("{:.1}", median_of(|f| f.reported)) } else { "-".to_owned() };
            println!(
                "| {shape:6} | {structure:9} | {:10.1} | {reported:>11} | {:11.2} | {:5.2} | {:9.2} | {:5.2} |",
                median_of(|f| f.resident),
                median_of(|f| f.inserts) / 1e6,
                ratio(|f| f.inserts),
                median_of(|f| f.gets) / 1e6,
                ratio(|f| f.gets),
            );
        }
    }
}
