//! LOLWUT.

use crate::ops::redis::response::Response;

/// `LOLWUT [VERSION version] …`. Redis draws a picture above its version, and henge has only the version.
pub(crate) fn lolwut() -> Response {
    Response::Text(concat!("henge ver. ", env!("CARGO_PKG_VERSION"), "\n").into())
}
