//! Refusals of the sharded port that send the client to the serial port.
//!
//! The code that refuses a command marks its error. The address is added when the error is passed to a client or a script.

use super::error::{ErrorCode, ErrorReply};
use super::response::Response;
use std::fmt::Display;

impl ErrorCode {
    /// An error for a limit that only the sharded port has.
    pub(super) fn sharded_limit(self, reason: impl Display) -> Response {
        self.reply(format!("{reason}. The serial port (--resp-serial) has no such limit")).recommending_serial()
    }
}

impl Response {
    /// Marks an error for [`Response::add_serial_address`].
    pub(crate) fn recommending_serial(mut self) -> Response {
        if let Response::Error(error) = &mut self {
            error.needs_serial_address = true;
        }
        self
    }

    /// Appends the serial port's address to a marked error, or to each one among the replies of a block.
    #[inline]
    pub(crate) fn add_serial_address(&mut self, address: &str) {
        match self {
            Response::Error(error) => append_address(error, address),
            Response::Array(replies) => {
                for reply in replies {
                    if let Response::Error(error) = reply {
                        append_address(error, address);
                    }
                }
            }
            _ => {}
        }
    }
}

#[cold]
fn append_address(error: &mut ErrorReply, address: &str) {
    if error.needs_serial_address {
        error.message = format!("{}. The serial port is at {address}", error.message).into();
        error.needs_serial_address = false;
    }
}
