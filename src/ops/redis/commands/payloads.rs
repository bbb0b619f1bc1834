//! DUMP and RESTORE, with the payloads of Redis.

use super::hashes::fields_in;
use super::patch::read_text;
use crate::evaluate::scores_in;
use crate::limits::{RESP_COMMAND_BYTES_MAX, SERIAL_EFFECT_BYTES_MAX, TTL_MS_MAX};
use crate::message::{self, Expiry, Manifest};
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::reply_budget::UNRESERVED_BYTES_MAX;
use crate::ops::redis::response::{CommandResult, Response, bounded, syntax_error};
use crate::ops::redis::text::Text;
use crate::rdb::{Contents, Unsupported, payload};
use crate::serial::{Item, KeyChange};
use crate::vclock::KeyType;
use crate::vclock::sorted::Scored;
use bytes::Bytes;

/// On the first port, the longest string fits this much memory beside its compressed form. No collection of this size does.
pub(crate) const FIRST_PORT_VALUE_BYTES_MAX: usize = 2 * RESP_COMMAND_BYTES_MAX + (1 << 20);

/// A value of the first port as Redis would hold it, with the type that TYPE reports. Requires: it is not an object.
pub(crate) fn to_item(value: &message::Value, expiry_ms: Option<u64>) -> Item {
    let change = match value {
        message::Value::Json(_)
            if value.is_sorted_set()
                && let Ok(scores) = scores_in(Some(value)) =>
        {
            KeyChange::SetScores(scores.into_iter().map(|(name, score)| Scored { score, name }).collect())
        }
        message::Value::Json(_)
            if value.key_type() == KeyType::Hash
                && let Some(fields) = fields_in(value) =>
        {
            KeyChange::SetFields(fields.into_iter().collect())
        }
        message::Value::Set(members) => KeyChange::AddMembers(members.iter().collect()),
        message::Value::Bytes(text) | message::Value::Json(text) | message::Value::Counter(text) => KeyChange::Put(text.clone()),
        message::Value::Typed(typed) => KeyChange::Put(typed.bytes()),
    };
    Item::build([change], expiry_ms).expect("each of these changes creates a value")
}

/// `DUMP key`.
pub(crate) async fn dump(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let reply = |item: &Item| match payload::encode(&item.value) {
        Ok(payload) => bounded(Response::Bulk(payload.into())),
        Err(reason) => Err(Response::error(format!("cannot dump the stream: {reason}. Use `henge export --serial --format resp`"))),
    };
    if let Some(mut workspace) = db.workspace() {
        return workspace.item(&args[1]).map_or(Ok(Response::Null), reply);
    }

    let Some(found) = db.get(&args[1]).await? else { return Ok(Response::Null) };
    match &found.value {
        Some(value) if Manifest::of(value).is_none() => reply(&to_item(value, None)),
        _ => reply(&to_item(&message::Value::Bytes(read_text(db, Text::of(found)?).await?), None)),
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
        ttl_ms => Expiry::After(ttl_ms.unsigned_abs().min(TTL_MS_MAX)),
    };

    if db.restore(&args[1], decode(db, &args[3]).await?, expiry, may_replace).await? {
        Ok(Response::OK)
    } else {
        Err(ErrorCode::BusyKey.reply("Target key name already exists."))
    }
}

/// A payload may be compressed, so its size says little about the memory that its value takes.
async fn decode(db: &Database<impl RedisBackend>, encoded: &[u8]) -> Result<Contents, Response> {
    let mut decoded = payload::decode(encoded, (UNRESERVED_BYTES_MAX + encoded.len()) as u64);
    if decoded == Err(Unsupported::TooLarge) {
        let bytes_max = if db.is_serial() { 2 * SERIAL_EFFECT_BYTES_MAX } else { FIRST_PORT_VALUE_BYTES_MAX };
        db.reserve(bytes_max).await;
        decoded = payload::decode(encoded, bytes_max as u64);
    }

    match decoded {
        Ok(Contents::String(bytes)) if bytes.len() > RESP_COMMAND_BYTES_MAX => {
            Err(Response::error(format!("string exceeds maximum allowed size ({RESP_COMMAND_BYTES_MAX} bytes)")))
        }
        Ok(contents) => Ok(contents),
        Err(Unsupported::Checksum) => Err(Response::invalid("DUMP payload version or checksum are wrong")),
        Err(Unsupported::Damaged) => Err(Response::invalid("Bad data format")),
        Err(unsupported) => Err(Response::error(format!("the value cannot be restored: {unsupported}"))),
    }
}
