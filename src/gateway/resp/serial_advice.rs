//! Completes the errors that recommend the serial port.

use crate::ops::redis::{ErrorReply, SerialDatabases};

/// Adds the serial port's address where an error names its flag. This happens as the reply is sent, since the error may come
/// from another peer or through a script.
#[cold]
pub(super) fn add_address(error: &mut ErrorReply, databases: &SerialDatabases) {
    if let Some(address) = databases.address.get() {
        error.message = error.message.replacen("(--resp-serial)", &format!("(--resp-serial, at {address})"), 1).into();
    }
}
