//! The payloads of DUMP and FUNCTION DUMP.
//!
//! ```text
//! type, value | a property, from KeyDB only | version of the format, in 2 bytes | CRC-64 of all before
//! { FUNCTIONS, source of a library }        | version of the format, in 2 bytes | CRC-64 of all before
//! ```

use super::input::Input;
use super::{Contents, Dialect, Error, FieldExpiries, LIBRARIES_BUDGET_BYTES, Unsupported, opcode, output, value};
use crate::serial::Value;
use bytes::Bytes;
use crc_fast::{CrcAlgorithm, checksum};

/// A server refuses a later version than its own, so each payload has the earliest that is possible.
const VERSION_OF_REDIS_5: u16 = 9;
const VERSION_OF_REDIS_7: u16 = 10;
const VERSION_OF_VALKEY_9: u16 = 80;

pub(crate) fn encode(value: &Value) -> Result<Vec<u8>, output::AmbiguousLength> {
    let version = match value {
        // Redis and Valkey refuse each other's encodings of these.
        Value::Hash(fields) if fields.earliest_expiry_ms().is_some() => VERSION_OF_VALKEY_9,
        Value::Stream(_) => VERSION_OF_REDIS_7,
        _ => VERSION_OF_REDIS_5,
    };
    Ok(seal(output::encode(value)?, version))
}

pub(crate) fn encode_libraries(sources: &[Bytes]) -> Vec<u8> {
    seal(output::encode_libraries(sources), VERSION_OF_REDIS_7)
}

fn seal(mut payload: Vec<u8>, version: u16) -> Vec<u8> {
    payload.extend(version.to_le_bytes());
    payload.extend(checksum(CrcAlgorithm::Crc64Redis, &payload).to_le_bytes());
    payload
}

/// Verifies the checksum, and returns the body and the version.
fn unseal(payload: &[u8]) -> Result<(&[u8], u16), Unsupported> {
    let (covered, stated) = payload.split_last_chunk().ok_or(Unsupported::Checksum)?;
    if checksum(CrcAlgorithm::Crc64Redis, covered) != u64::from_le_bytes(*stated) {
        return Err(Unsupported::Checksum);
    }
    let (body, version) = covered.split_last_chunk().ok_or(Unsupported::Checksum)?;
    Ok((body, u16::from_le_bytes(*version)))
}

/// The source of each library. Sources that could not be stored together are too large.
pub(crate) fn decode_libraries(payload: &[u8]) -> Result<Vec<Bytes>, Unsupported> {
    let mut input = Input::new(unseal(payload)?.0, LIBRARIES_BUDGET_BYTES);
    let mut sources = Vec::new();

    while let Ok(code) = input.byte() {
        if code != opcode::FUNCTIONS {
            return Err(Unsupported::Type(code));
        }
        sources.push(input.string().map_err(|_| Unsupported::Damaged)?);
        if input.is_over_budget() {
            return Err(Unsupported::TooLarge);
        }
    }
    Ok(sources)
}

/// A value that would take more than `value_bytes_max` of memory is too large.
pub(crate) fn decode(payload: &[u8], value_bytes_max: u64) -> Result<(Contents, FieldExpiries), Unsupported> {
    let ([code, encoded @ ..], version) = unseal(payload)? else { return Err(Unsupported::Damaged) };

    let dialect = if version >= VERSION_OF_VALKEY_9 { Dialect::Valkey } else { Dialect::Redis };
    let mut input = Input::new(encoded, value_bytes_max);
    let mut field_expiries = FieldExpiries::default();
    let read = value::read(&mut input, *code, dialect, &mut field_expiries);
    let contents = read.map_err(|_| Unsupported::Damaged)?.ok_or(Unsupported::Type(*code))??;

    if input.is_over_budget() {
        return Err(Unsupported::TooLarge);
    }
    let is_whole = skip_property(&mut input).is_ok() && matches!(input.available(), Ok(0));
    if is_whole && !contents.is_empty_collection() { Ok((contents, field_expiries)) } else { Err(Unsupported::Damaged) }
}

/// KeyDB appends `mvcc-tstamp`, which only orders the writes of its active replicas.
fn skip_property(input: &mut Input<'_>) -> Result<(), Error> {
    if input.skip_if(opcode::PROPERTY)? {
        let _name = input.string()?;
        let _value = input.string()?;
    }
    Ok(())
}

/// For the fuzzer: decodes a payload that lacks its checksum, and returns whether its value or its libraries survive a dump.
pub fn survives_dump(unsigned_payload: &[u8], value_bytes_max: u64) -> Option<bool> {
    let payload = [unsigned_payload, &checksum(CrcAlgorithm::Crc64Redis, unsigned_payload).to_le_bytes()].concat();
    if let Ok(sources) = decode_libraries(&payload) {
        return Some(decode_libraries(&encode_libraries(&sources)) == Ok(sources));
    }

    let into_item = |(contents, field_expiries): (Contents, FieldExpiries)| contents.into_item(field_expiries, None);
    let item = decode(&payload, value_bytes_max).and_then(into_item).ok()?;
    Some(decode(&encode(&item.value).ok()?, u64::MAX).and_then(into_item) == Ok(item))
}
