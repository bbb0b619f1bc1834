//! The specification: one key on one Redis server, and the search for a serial order that explains a history.

/// The label of an expiry time; 0 for never. No time passes, so nothing expires.
pub(super) type Ttl = u8;

#[derive(Clone, Copy, PartialEq, Hash, Debug, Default)]
pub(super) enum Command {
    #[default]
    Set,
    SetEx,
    Del,
    Incr,
    Expire,
    /// `SADD` of the member with this index. `HSET` is prepared in the same way.
    Add(u8),
    /// `SREM` or `HDEL`.
    Remove(u8),
    /// A transaction that writes only if the key is missing.
    SetNx,
    /// A transaction that replaces a number, even a counter, with a string.
    AtomicIncr,
}

#[derive(Clone, Copy, PartialEq, Hash, Debug, Default)]
pub(super) enum Value {
    #[default]
    Missing,
    /// A string or a counter. Clients cannot tell them apart.
    Number(u8),
    /// A bit mask.
    Members(u8),
}

#[derive(Clone, Copy, PartialEq, Hash, Debug, Default)]
pub(super) struct Key {
    pub value: Value,
    pub ttl: Ttl,
}

#[derive(Clone, Copy, PartialEq, Hash, Debug)]
pub(super) enum Reply {
    Ok,
    Integer(u8),
    WrongType,
}

#[derive(Clone, Copy, PartialEq, Hash, Debug, Default)]
pub(super) struct Call {
    pub command: Command,
    /// The value or TTL that the command sets. No two calls have the same.
    pub argument: u8,
    /// The calls that had their reply when this one began, as a bit mask.
    pub after: u8,
    pub reply: Option<Reply>,
}

impl Call {
    /// The key after this call, and its reply.
    pub fn run(&self, key: Key) -> (Key, Reply) {
        let flag = |is_true: bool| Reply::Integer(is_true.into());
        let string = |ttl| Key { value: Value::Number(self.argument), ttl };
        let members = if let Value::Members(members) = key.value { members } else { 0 };
        let with_members = |members| if members == 0 { Key::default() } else { Key { value: Value::Members(members), ..key } };
        match (self.command, key.value) {
            (Command::Set, _) => (string(0), Reply::Ok),
            (Command::SetEx, _) => (string(self.argument), Reply::Ok),
            (Command::SetNx, Value::Missing) => (string(0), flag(true)),
            (Command::SetNx, _) | (Command::Expire, Value::Missing) => (key, flag(false)),
            (Command::Del, value) => (Key::default(), flag(value != Value::Missing)),
            (Command::Expire, _) => (Key { ttl: self.argument, ..key }, flag(true)),
            (Command::Incr | Command::AtomicIncr, Value::Missing) => (Key { value: Value::Number(1), ttl: 0 }, Reply::Integer(1)),
            (Command::Incr | Command::AtomicIncr, Value::Number(n)) => {
                (Key { value: Value::Number(n + 1), ..key }, Reply::Integer(n + 1))
            }
            (Command::Incr | Command::AtomicIncr, Value::Members(_)) | (_, Value::Number(_)) => (key, Reply::WrongType),
            (Command::Add(member), _) => (with_members(members | 1 << member), flag(members & 1 << member == 0)),
            (Command::Remove(member), _) => (with_members(members & !(1 << member)), flag(members & 1 << member != 0)),
        }
    }
}

/// True if the calls outside the mask `done` have an order that respects real time, gives their replies and turns `key` into `end`.
pub(super) fn has_serial_order(calls: &[Call], done: u8, key: Key, end: Key) -> bool {
    if done.count_ones() as usize == calls.len() {
        return key == end;
    }
    calls.iter().enumerate().filter(|(index, call)| done & 1 << index == 0 && call.after & !done == 0).any(|(index, call)| {
        let (next, reply) = call.run(key);
        call.reply == Some(reply) && has_serial_order(calls, done | 1 << index, next, end)
    })
}
