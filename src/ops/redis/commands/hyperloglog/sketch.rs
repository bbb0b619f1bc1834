//! A HyperLogLog in Redis's format.
//!
//! ```text
//! "HYLL" | 0 if dense, 1 if sparse | 3 zeros | a cached estimate in 8 bytes, whose highest bit marks it as stale | registers
//!
//! dense    6 bits each, from the lowest of each byte
//! sparse   00llllll             l + 1 zeros
//!          01llllll llllllll    the same
//!          1vvvvvll             l + 1 registers with the value v + 1
//! ```

const MAGIC: &[u8; 4] = b"HYLL";
const HEADER_BYTES: usize = 16;
const STALE: u64 = 1 << 63;

/// The bits of a hash that select a register. The others give its value.
const INDEX_BITS: u32 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
const VALUE_MAX: usize = (u64::BITS - INDEX_BITS) as usize + 1;
const DENSE_BYTES: usize = REGISTERS * 6 / 8;

/// Redis's default for `hll-sparse-max-bytes`.
const SPARSE_BYTES_MAX: usize = 3_000;
const SPARSE_VALUE_MAX: u8 = 32;

#[derive(PartialEq, Debug)]
pub(super) struct Sketch {
    registers: Vec<u8>,
    /// A dense sketch stays dense.
    is_dense: bool,
    cached_estimate: u64,
}

#[derive(Debug)]
pub(super) enum FormatError {
    OtherString,
    Corrupt,
}

impl Default for Sketch {
    fn default() -> Sketch {
        Sketch { registers: vec![0; REGISTERS], is_dense: false, cached_estimate: 0 }
    }
}

impl Sketch {
    pub fn decode(string: &[u8]) -> Result<Sketch, FormatError> {
        let (start, rest) =
            string.split_first_chunk::<8>().filter(|(start, _)| start.starts_with(MAGIC)).ok_or(FormatError::OtherString)?;
        let (cached, encoded) = rest.split_first_chunk().ok_or(FormatError::OtherString)?;

        let (registers, is_dense) = match start[MAGIC.len()] {
            0 if encoded.len() == DENSE_BYTES => (decode_dense(encoded), true),
            1 => (decode_sparse(encoded).ok_or(FormatError::Corrupt)?, false),
            _ => return Err(FormatError::OtherString),
        };
        Ok(Sketch { registers, is_dense, cached_estimate: u64::from_le_bytes(*cached) })
    }

    pub fn encode(&self) -> Vec<u8> {
        let sparse = if self.is_dense { None } else { encode_sparse(&self.registers) };
        let kind = [u8::from(sparse.is_some()), 0, 0, 0];
        let registers = sparse.unwrap_or_else(|| encode_dense(&self.registers));
        [&MAGIC[..], &kind, &(self.cached_estimate | STALE).to_le_bytes(), &registers].concat()
    }

    /// Returns true if a register has changed.
    pub fn add(&mut self, element: &[u8]) -> bool {
        let hash = murmur_hash_64a(element);
        let value = ((hash >> INDEX_BITS).trailing_zeros() as usize + 1).min(VALUE_MAX) as u8;

        let register = &mut self.registers[hash as usize % REGISTERS];
        let is_greater = value > *register;
        *register = value.max(*register);
        is_greater
    }

    pub fn merge(&mut self, other: &Sketch) {
        self.is_dense |= other.is_dense;
        for (register, value) in self.registers.iter_mut().zip(&other.registers) {
            *register = (*register).max(*value);
        }
    }

    /// Algorithm 6 of Ertl, "New cardinality estimation algorithms for HyperLogLog sketches" (2017).
    pub fn estimate(&self) -> i64 {
        let mut histogram = [0.0; 64];
        for value in &self.registers {
            histogram[usize::from(*value)] += 1.0;
        }

        let m = REGISTERS as f64;
        let saturated = m * tau(1.0 - histogram[VALUE_MAX] / m);
        let z = histogram[1..VALUE_MAX].iter().rfold(saturated, |z, count| (z + count) / 2.0) + m * sigma(histogram[0] / m);
        (0.5 / std::f64::consts::LN_2 * m * m / z).round() as i64
    }
}

/// The correction for empty registers: x + the sum of x^(2^k) * 2^(k - 1), for k from 1.
fn sigma(x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let powers = std::iter::successors(Some(x * x), |power| Some(power * power));
    powers.zip(0..64).fold(x, |sum, (power, k)| sum + power * 2_f64.powi(k))
}

/// The correction for saturated registers: (1 - x - the sum of (1 - x^(2^-k))^2 * 2^-k, for k from 1) / 3.
fn tau(x: f64) -> f64 {
    let roots = std::iter::successors(Some(x.sqrt()), |root| Some(root.sqrt()));
    roots.zip(1..64).fold(1.0 - x, |rest, (root, k)| rest - (1.0 - root).powi(2) * 2_f64.powi(-k)).max(0.0) / 3.0
}

/// Four registers take three bytes.
fn decode_dense(encoded: &[u8]) -> Vec<u8> {
    let words = encoded.as_chunks().0.iter().map(|&[low, middle, high]| u32::from_le_bytes([low, middle, high, 0]));
    words.flat_map(|word| [0, 6, 12, 18].map(|shift| (word >> shift) as u8 & 0x3f)).collect()
}

fn encode_dense(registers: &[u8]) -> Vec<u8> {
    let words = registers.chunks(4).map(|values| values.iter().rfold(0, |word, value| (word << 6) | u32::from(*value)));
    words.flat_map(|word| [0, 8, 16].map(|shift| (word >> shift) as u8)).collect()
}

fn decode_sparse(mut encoded: &[u8]) -> Option<Vec<u8>> {
    let mut registers = Vec::with_capacity(REGISTERS);
    while let Some(&first) = encoded.split_off_first() {
        let (value, more) = match first {
            0x00..0x40 => (0, first.into()),
            0x40..0x80 => (0, u16::from_be_bytes([first & 0x3f, *encoded.split_off_first()?])),
            0x80.. => (((first >> 2) & 0x1f) + 1, (first & 3).into()),
        };

        let end = registers.len() + usize::from(more) + 1;
        if end > REGISTERS {
            return None;
        }
        registers.resize(end, value);
    }
    (registers.len() == REGISTERS).then_some(registers)
}

/// `None` if it has to be dense.
fn encode_sparse(registers: &[u8]) -> Option<Vec<u8>> {
    let mut encoded = Vec::new();
    for run in registers.chunk_by(u8::eq) {
        match (run[0], run.len() - 1) {
            (0, more @ 0..0x40) => encoded.push(more as u8),
            (0, more) => encoded.extend((0x4000 | more as u16).to_be_bytes()),
            (value @ 1..=SPARSE_VALUE_MAX, _) => {
                encoded.extend(run.chunks(4).map(|part| 0x80 | ((value - 1) << 2) | (part.len() as u8 - 1)));
            }
            _ => return None,
        }
    }
    (HEADER_BYTES + encoded.len() <= SPARSE_BYTES_MAX).then_some(encoded)
}

/// With Redis's seed. The crates that have this variant are no longer maintained.
fn murmur_hash_64a(data: &[u8]) -> u64 {
    const SEED: u64 = 0xadc8_3b19;
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    let fold = |word: u64| word ^ (word >> 47);

    let (words, tail) = data.as_chunks();
    let mut hash = SEED ^ (data.len() as u64).wrapping_mul(FACTOR);
    for word in words {
        hash = (hash ^ fold(u64::from_le_bytes(*word).wrapping_mul(FACTOR)).wrapping_mul(FACTOR)).wrapping_mul(FACTOR);
    }
    if !tail.is_empty() {
        hash = (hash ^ tail.iter().rfold(0, |word, byte| (word << 8) | u64::from(*byte))).wrapping_mul(FACTOR);
    }
    fold(fold(hash).wrapping_mul(FACTOR))
}

/// For the fuzzer: the estimate of a string, and that after it has been decoded and encoded again.
pub fn count_sketch(string: &[u8]) -> Option<[i64; 2]> {
    let sketch = Sketch::decode(string).ok()?;
    Some([sketch.estimate(), Sketch::decode(&sketch.encode()).map_or(-1, |again| again.estimate())])
}
