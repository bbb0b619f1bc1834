//! The Lua scripts of the workload. Their words are separated by tabs, since a command has no other spaces.

/// Deletes its key if that has the value of the argument, and returns the number of keys deleted.
pub const RELEASE: &str = "if\tredis.call('GET',KEYS[1])==ARGV[1]then\treturn\tredis.call('DEL',KEYS[1])end\treturn\t0";
/// Increments the first key, sets the second to the result, and returns that.
pub const MIRROR: &str = "local\tn=redis.call('INCR',KEYS[1])redis.call('SET',KEYS[2],n)return\tn";
/// Sets its key to the argument, and then raises an error. The write is kept.
pub const FAIL: &str = "redis.call('SET',KEYS[1],ARGV[1])error('failed')";
/// Sets its key to the argument, and is then stopped for reading another. The write is undone.
pub const TRESPASS: &str = "redis.call('SET',KEYS[1],ARGV[1])pcall(redis.call,'GET','undeclared')";
