//! A token bucket in a script that stores TIME. If that went back, the same period would refill the bucket again.

use super::{Application, Client, Reply, eval, unexpected};

/// The bucket holds ten tokens, and fills in the time of its TTL. Returns 1 if it had one, and the time since the last request.
const SCRIPT: &str = "
    local time = redis.call('TIME')
    local now = time[1] * 1000 + math.floor(time[2] / 1000)
    local state = redis.call('HMGET', KEYS[1], 'tokens', 'time')
    local elapsed = now - (tonumber(state[2]) or now)
    local tokens = math.min(10, (tonumber(state[1]) or 10) + math.max(0, elapsed) * 10 / ARGV[1])
    local taken = tokens >= 1 and 1 or 0
    redis.call('HSET', KEYS[1], 'tokens', tokens - taken, 'time', now)
    redis.call('PEXPIRE', KEYS[1], ARGV[1])
    return {taken, elapsed}";
const CAPACITY: u64 = 10;

pub(super) async fn run(application: &Application, client: &mut impl Client) -> Result<(), String> {
    let Application { key, ttl_ms, tolerance_ms, .. } = application;
    let start_ms = client.now_ms();
    let mut admitted = 0;

    while client.now_ms() < start_ms + application.duration_ms() {
        let reply = client.send(eval(SCRIPT, key, *ttl_ms).into()).await?;
        let Reply::Array(items) = &reply else { return Err(unexpected(&reply)) };
        let [Reply::Integer(taken), Reply::Integer(elapsed_ms)] = items[..] else { return Err(unexpected(&reply)) };
        if elapsed_ms < 0 {
            return Err(format!("TIME went back by {} ms", -elapsed_ms));
        }

        admitted += taken.unsigned_abs();
        let span_ms = client.now_ms() - start_ms;
        if admitted > CAPACITY + (span_ms + tolerance_ms) * CAPACITY / ttl_ms {
            return Err(format!("{admitted} requests were admitted in {span_ms} ms"));
        }
        application.think(client).await;
    }
    Ok(())
}
