"""Dramatiq, whose broker is one Lua script: results, a delay and a retry."""

import dramatiq
from common import DOUBLES, NUMBERS, URL, expect, perform, record
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend

broker = RedisBroker(url=URL)
broker.add_middleware(Results(backend=RedisBackend(url=URL)))
dramatiq.set_broker(broker)
work = dramatiq.actor(perform, store_results=True)

if __name__ == "__main__":
    messages = [work.send(number) for number in NUMBERS]
    messages.append(work.send_with_options(args=("delayed",), delay=1000))
    messages.append(work.send_with_options(args=("retried",), min_backoff=1000))
    for message in messages:
        record("acknowledged", message.args[0])

    results = [message.get_result(block=True, timeout=120_000) for message in messages]
    expect(results, [*DOUBLES, 2 * "delayed", 2 * "retried"])
    broker.join(work.queue_name)
