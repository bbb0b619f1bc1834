//! LOLWUT.

use crate::auth::Action;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::{CommandResult, Response};

/// `LOLWUT [VERSION version] …`. Redis draws a picture above its version, and henge has only the version.
pub(crate) fn lolwut(backend: &impl RedisBackend) -> CommandResult {
    // A read is admitted by the rights on its keys, and this one has none.
    backend.authorize(Action::Status)?;
    Ok(Response::Text(concat!("henge ver. ", env!("CARGO_PKG_VERSION"), "\n").into()))
}
