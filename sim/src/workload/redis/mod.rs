//! Generators of Redis commands. A command is a line of words, which contain no spaces.

pub mod atomic;
pub mod expiry;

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
