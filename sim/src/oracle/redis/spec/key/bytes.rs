//! The commands that change a part of a string, and those on a HyperLogLog.

use super::{Key, KeyType, Reply, STRING, count, flag, integer};
use henge::unstable::redis::Response;

/// The start of a sparse HyperLogLog without a cached count.
const SKETCH_HEADER: &str = "HYLL\u{1}\0\0\0\0\0\0\0\0\0\0\u{80}";
/// The registers that Redis writes for the elements of the workload. Bit 0 of the index stands for `x`, and bit 1 for `y`.
const SKETCH_REGISTERS: [&str; 4] = ["\u{7f}\u{ff}", "\u{7f}\u{f5}\u{84}\u{8}", "zS\u{88}E\u{aa}", "zS\u{88}E\u{a0}\u{84}\u{8}"];

impl Key {
    pub(super) fn run_on_bytes(&mut self, name: &str, args: &[&str], writer: usize) -> Reply {
        let mut bytes = self.bytes()?;
        let first = bytes.first().copied();
        let last_bit = first.map_or(0, |byte| byte & 1);

        Ok(match (name, args) {
            ("SETRANGE", ["1", digit]) => {
                bytes.resize(bytes.len().max(2), 0);
                bytes[1] = digit.as_bytes()[0];
                self.write_bytes(&bytes, writer);
                count(bytes.len())
            }
            ("SETBIT", ["7", bit]) => {
                if first.is_none() || integer(bit) != i64::from(last_bit) {
                    self.write_bit_7(bytes, integer(bit) as u8, writer);
                }
                flag(last_bit == 1)
            }
            ("BITFIELD", ["INCRBY", "u1", "7", "1"]) => {
                self.write_bit_7(bytes, 1 - last_bit, writer);
                Response::Array(vec![flag(last_bit == 0)])
            }
            ("PFADD", elements) => {
                let old = self.sketch()?;
                let new = old | usize::from(elements.contains(&"x")) | usize::from(elements.contains(&"y")) << 1;
                if new != old {
                    self.write_sketch(new, writer);
                }
                flag(new != old)
            }
            ("PFCOUNT", []) => count(self.sketch()?.count_ones() as usize),
            _ => panic!("not in the specification: {name} {args:?}"),
        })
    }

    /// Empty if the key is missing.
    pub fn bytes(&self) -> Reply<Vec<u8>> {
        Ok(super::to_bytes(&self.string()?.unwrap_or_default()))
    }

    pub fn write_bytes(&mut self, bytes: &[u8], writer: usize) {
        self.insert(KeyType::String, STRING, &String::from_iter(bytes.iter().copied().map(char::from)), writer);
    }

    fn write_bit_7(&mut self, mut bytes: Vec<u8>, bit: u8, writer: usize) {
        bytes.resize(bytes.len().max(1), 0);
        bytes[0] = (bytes[0] & !1) | bit;
        self.write_bytes(&bytes, writer);
    }

    /// The elements, as an index of [`SKETCH_REGISTERS`].
    pub fn sketch(&self) -> Reply<usize> {
        let Some(text) = self.string()? else { return Ok(0) };
        SKETCH_REGISTERS.iter().position(|registers| text.strip_prefix(SKETCH_HEADER) == Some(registers)).ok_or("WRONGTYPE")
    }

    pub fn write_sketch(&mut self, elements: usize, writer: usize) {
        self.insert(KeyType::String, STRING, &[SKETCH_HEADER, SKETCH_REGISTERS[elements]].concat(), writer);
    }
}
