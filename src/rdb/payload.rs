//! The payload of DUMP and RESTORE.
//!
//! ```text
//! type, value | a property, from KeyDB only | version of the format, in 2 bytes | CRC-64 of all before
//! ```

use super::input::Input;
use super::{Contents, Dialect, Error, Unsupported, opcode, output, value};
use crate::serial::Value;
use crc_fast::{CrcAlgorithm, checksum};

/// A server refuses a later version than its own, so each payload has the earliest that is possible.
const VERSION_OF_REDIS_5: u16 = 9;
const VERSION_OF_REDIS_7: u16 = 10;
const VERSION_OF_VALKEY_9: u16 = 80;

pub(crate) fn encode(value: &Value) -> Result<Vec<u8>, output::AmbiguousLength> {
    let mut payload = output::encode(value)?;
    let version = if let Value::Stream(_) = value { VERSION_OF_REDIS_7 } else { VERSION_OF_REDIS_5 };
    payload.extend(version.to_le_bytes());
    payload.extend(checksum(CrcAlgorithm::Crc64Redis, &payload).to_le_bytes());
    Ok(payload)
}

/// A value that would take more than `value_bytes_max` of memory is too large.
pub(crate) fn decode(payload: &[u8], value_bytes_max: u64) -> Result<Contents, Unsupported> {
    let (covered, stated) = payload.split_last_chunk().ok_or(Unsupported::Checksum)?;
    if checksum(CrcAlgorithm::Crc64Redis, covered) != u64::from_le_bytes(*stated) {
        return Err(Unsupported::Checksum);
    }
    let ([code, encoded @ ..], version) = covered.split_last_chunk().ok_or(Unsupported::Checksum)? else {
        return Err(Unsupported::Damaged);
    };

    let dialect = if u16::from_le_bytes(*version) >= VERSION_OF_VALKEY_9 { Dialect::Valkey } else { Dialect::Redis };
    let mut input = Input::new(encoded, value_bytes_max);
    let contents = value::read(&mut input, *code, dialect).map_err(|_| Unsupported::Damaged)?.ok_or(Unsupported::Type(*code))??;

    if input.is_over_budget() {
        return Err(Unsupported::TooLarge);
    }
    let is_whole = skip_property(&mut input).is_ok() && matches!(input.available(), Ok(0));
    if is_whole && !contents.is_empty_collection() { Ok(contents) } else { Err(Unsupported::Damaged) }
}

/// KeyDB appends `mvcc-tstamp`, which only orders the writes of its active replicas.
fn skip_property(input: &mut Input<'_>) -> Result<(), Error> {
    if input.skip_if(opcode::PROPERTY)? {
        let _name = input.string()?;
        let _value = input.string()?;
    }
    Ok(())
}

/// For the fuzzer: decodes a payload that lacks its checksum, and returns whether its value survives DUMP and RESTORE.
pub fn survives_dump(unsigned_payload: &[u8], value_bytes_max: u64) -> Option<bool> {
    let payload = [unsigned_payload, &checksum(CrcAlgorithm::Crc64Redis, unsigned_payload).to_le_bytes()].concat();
    let item = decode(&payload, value_bytes_max).ok()?.into_item(None).ok()?;
    Some(decode(&encode(&item.value).ok()?, u64::MAX).and_then(|contents| contents.into_item(None)) == Ok(item))
}
