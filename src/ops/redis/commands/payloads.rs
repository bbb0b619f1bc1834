//! DUMP and RESTORE, with the payloads of Redis.

use super::expiry::REDIS_TTL_MS_MAX;
use crate::limits::RESP_COMMAND_BYTES_MAX;
use crate::message::Expiry;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::reply_budget::UNRESERVED_BYTES_MAX;
use crate::ops::redis::response::{CommandResult, Response, bounded, syntax_error};
use crate::rdb::{Contents, FieldExpiries, Unsupported, payload};
use crate::serial::Item;
use bytes::Bytes;

/// `DUMP key`.
pub(crate) async fn dump(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let Some(value) = db.read_any(&args[1]).await? else { return Ok(Response::Null) };
    let item = Item { value, expiry_ms: None };

    // The payload grows in a buffer that doubles.
    db.claim(2 * item.memory_bytes(&args[1]))?;
    match payload::encode(&item.value) {
        Ok(payload) => bounded(Response::Bulk(payload.into())),
        Err(reason) => Err(Response::error(format!("cannot dump the stream: {reason}. Use `henge export --serial --format resp`"))),
    }
}

/// `RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]`. The last two have no effect.
pub(crate) async fn restore(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let mut may_replace = false;
    let mut is_absolute = false;
    let mut options = &args[4..];
    while let Some(option) = options.split_off_first() {
        match &option.to_ascii_uppercase()[..] {
            b"REPLACE" => may_replace = true,
            b"ABSTTL" => is_absolute = true,
            b"IDLETIME" | b"FREQ" => _ = parse_integer(options.split_off_first().ok_or_else(syntax_error)?)?,
            _ => return Err(syntax_error()),
        }
    }

    let expiry = match parse_integer(&args[2])? {
        ..0 => return Err(Response::invalid("Invalid TTL value, must be >= 0")),
        0 => Expiry::Never,
        at_ms if is_absolute => Expiry::At(at_ms.unsigned_abs()),
        ttl_ms => Expiry::After(ttl_ms.unsigned_abs().min(REDIS_TTL_MS_MAX)),
    };

    let (contents, field_expiries) = decode(db, &args[3]).await?;
    let is_restored = if field_expiries.is_empty() {
        db.restore(&args[1], contents, expiry, may_replace).await?
    } else {
        db.restore_expiring_hash(&args[1], contents, field_expiries, expiry, may_replace)?
    };

    if is_restored { Ok(Response::OK) } else { Err(ErrorCode::BusyKey.reply("Target key name already exists.")) }
}

/// A payload may be compressed, so its size says little about the memory that its value takes.
async fn decode(db: &Database<impl RedisBackend>, encoded: &[u8]) -> Result<(Contents, FieldExpiries), Response> {
    let mut decoded = payload::decode(encoded, (UNRESERVED_BYTES_MAX + encoded.len()) as u64);
    if decoded == Err(Unsupported::TooLarge) {
        let bytes_max = db.value_bytes_max();
        db.reserve(bytes_max).await;
        let available = db.available_scratch().min(bytes_max);
        decoded = payload::decode(encoded, available as u64);
        if decoded == Err(Unsupported::TooLarge) && available < bytes_max {
            db.require_scratch(available + 1)?;
        }
    }

    match decoded {
        Ok((Contents::String(bytes), _)) if bytes.len() > RESP_COMMAND_BYTES_MAX => {
            Err(Response::error(format!("string exceeds maximum allowed size ({RESP_COMMAND_BYTES_MAX} bytes)")))
        }
        Ok((contents, field_expiries)) => {
            db.claim(contents.bytes() + field_expiries.bytes())?;
            Ok((contents, field_expiries))
        }
        Err(Unsupported::Checksum) => Err(Response::invalid("DUMP payload version or checksum are wrong")),
        Err(Unsupported::Damaged) => Err(Response::invalid("Bad data format")),
        Err(unsupported) => Err(Response::error(format!("the value cannot be restored: {unsupported}"))),
    }
}
