//! Encodes the commands of a Redis benchmark without allocating.

use bytes::BytesMut;
use core::fmt::NumBuffer;

/// Appends a command.
pub(super) fn push_command(out: &mut BytesMut, args: &[&[u8]]) {
    push_number(out, b'*', args.len());
    for arg in args {
        push_number(out, b'$', arg.len());
        out.extend_from_slice(arg);
        out.extend_from_slice(b"\r\n");
    }
}

/// `format!` costs more than the rest of the command, and a slow generator would understate the server's speed.
fn push_number(out: &mut BytesMut, type_byte: u8, number: usize) {
    out.extend_from_slice(&[type_byte]);
    out.extend_from_slice(number.format_into(&mut NumBuffer::new()).as_bytes());
    out.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_an_array_of_bulk_strings() {
        let mut out = BytesMut::new();
        push_command(&mut out, &[b"SET", b"k", b""]);
        assert_eq!(&out[..], b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$0\r\n\r\n");
        out.clear();
        push_number(&mut out, b'$', usize::MAX);
        assert_eq!(out, format!("${}\r\n", usize::MAX).as_bytes());
    }
}
