//! Results of DUMP in Redis 7.0. The values were chosen for a checksum that is ASCII without a space.

/// The string `r13`.
pub const STRING: &str = "\0\x03r13\n\0yG;_[-d$";
/// The set of `r360`.
pub const SET: &str = "\x02\x01\x04r360\n\0lH|=\x0b&Rh";
