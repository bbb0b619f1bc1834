//! Generators of Redis commands. A command is a line of words, which contain no spaces.

pub mod atomic;
pub mod expiry;
pub mod payloads;
pub mod races;
pub mod scripts;

/// A day in milliseconds.
pub const DAY_MS: u64 = 24 * 3_600 * 1_000;

/// The unit that gets one reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// One command.
    Command(String),
    /// MULTI, these commands and EXEC.
    Block(Vec<String>),
}

impl Request {
    /// The commands, without MULTI and EXEC.
    pub fn commands(&self) -> &[String] {
        match self {
            Request::Command(command) => std::slice::from_ref(command),
            Request::Block(commands) => commands,
        }
    }
}

impl From<String> for Request {
    fn from(command: String) -> Request {
        Request::Command(command)
    }
}

/// The name and arguments of a command.
pub fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

/// The keys of a command.
pub fn keys_of<'a>(command: &[&'a str]) -> Vec<&'a str> {
    match command[0] {
        "MSET" | "MSETNX" => command[1..].iter().step_by(2).copied().collect(),
        "MSETEX" => vec![command[2], command[4]],
        "GEORADIUS" | "GEORADIUSBYMEMBER" => vec![command[1], command[command.len() - 1]],
        "DEL" | "UNLINK" | "EXISTS" | "MGET" | "RENAME" | "RENAMENX" | "PFMERGE" => command[1..].to_vec(),
        "SUNIONSTORE" | "SINTERSTORE" | "SDIFFSTORE" => command[1..].to_vec(),
        "ZUNIONSTORE" | "ZINTERSTORE" | "ZDIFFSTORE" => [&command[1..2], &command[3..]].concat(),
        "COPY" | "SMOVE" | "ZRANGESTORE" | "GEOSEARCHSTORE" => command[1..3].to_vec(),
        "BITOP" => command[2..].to_vec(),
        "EVAL" => command[3..][..command[2].parse().expect("a number of keys")].to_vec(),
        "ZMPOP" => vec![command[2]],
        _ => vec![command[1]],
    }
}

/// Whether a command may change a key.
pub fn is_write(command: &str) -> bool {
    let reads = "EXISTS EXPIRETIME GET HGET HGETALL HLEN JSON.GET MGET PEXPIRETIME PTTL SCARD SISMEMBER SMEMBERS STRLEN TTL TYPE WATCH \
         PFCOUNT ZCARD ZCOUNT ZRANGE ZRANK ZSCORE";
    !reads.split(' ').any(|read| command.split(' ').next() == Some(read))
}
