"""Gitea keeps five kinds of data in henge, and loses none of them with the peer that it is connected to.

Each kind has a generator that checks it before the kill, yields, and checks it again afterwards. No request is repeated.
"""

import random
from collections.abc import Iterator

from gitea import TIMEOUT_SECONDS, USER, Browser, Gitea
from haproxy import Proxy
from peers import Cluster, Peer, wait_until
from redis import Redis
from webhooks import Receiver

CACHE, SESSIONS, QUEUES, LOCKS = 1, 2, 3, 4
# More than Gitea takes from the queue ahead of its worker.
JOBS = 10
# Enough for several chunks.
FILE_BYTES = 1_500_000


def test_gitea_survives_a_killed_peer(cluster: Cluster, proxy: Proxy, gitea: Gitea, receiver: Receiver) -> None:
    (victim,) = [peer for peer in cluster.members if peer.name in proxy.connected_peers("serial")]
    survivor = next(peer for peer in cluster.members if peer is not victim)
    checks = [
        sessions(gitea, connect(survivor, gitea, SESSIONS)),
        cache(gitea, connect(survivor, gitea, CACHE)),
        locks(gitea, connect(survivor, gitea, LOCKS)),
        files(gitea, cluster),
        queues(gitea, connect(survivor, gitea, QUEUES), receiver),
    ]
    for check in checks:
        next(check)

    victim.kill()

    for check in checks:
        next(check, None)
    assert [line for line in gitea.log.read_text().splitlines() if "[E]" in line] == []


def sessions(gitea: Gitea, database: Redis) -> Iterator[None]:
    old = Browser(gitea)
    assert old.is_signed_in()
    assert database.ttl(old.session_id) > 0

    yield

    assert old.is_signed_in()
    new = Browser(gitea)
    assert new.is_signed_in()
    assert database.ttl(new.session_id) > 0

    # Gitea has no other copy of a session.
    database.delete(old.session_id)
    assert not old.is_signed_in()


def cache(gitea: Gitea, database: Redis) -> Iterator[None]:
    browser = Browser(gitea)
    repository = gitea.api("POST", "/user/repos", json={"name": "cached", "auto_init": True})
    key = f"commits-count-{repository['id']}-ref-main"
    browser.get(f"/{USER}/cached")
    assert database.get(key) == "1"
    # Gitea can get this number of commits only from henge.
    database.set(key, 987)

    yield

    assert "<b>987</b>" in browser.get(f"/{USER}/cached").text
    database.delete(key)
    assert "<b>987</b>" not in browser.get(f"/{USER}/cached").text
    assert database.get(key) == "1"


def locks(gitea: Gitea, database: Redis) -> Iterator[None]:
    repository = gitea.api("POST", "/user/repos", json={"name": "first"})
    key = f"gitea:globallock:repo_working_{repository['id']}"

    # A lock is held too briefly to be found by polling.
    database.config_set("notify-keyspace-events", "E$g")
    events = database.pubsub()
    channels = [f"__keyevent@{LOCKS}__:set", f"__keyevent@{LOCKS}__:del"]
    for channel in channels:
        events.subscribe(channel)
        assert events.get_message(timeout=TIMEOUT_SECONDS)["type"] == "subscribe"
    # Background jobs take other locks. The events end if none arrives in time.
    messages = iter(lambda: events.get_message(timeout=TIMEOUT_SECONDS), None)
    lock_events = (message["channel"] for message in messages if message["data"] == key)

    def rename_under_lock(old: str, new: str) -> None:
        gitea.api("PATCH", f"/repos/{USER}/{old}", json={"name": new})
        for channel in channels:
            assert next(lock_events) == channel

    rename_under_lock("first", "second")

    yield

    # The script that releases a lock has so far run only at the killed peer.
    rename_under_lock("second", "third")


def files(gitea: Gitea, cluster: Cluster) -> Iterator[None]:
    browser = Browser(gitea)
    gitea.api("POST", "/user/repos", json={"name": "files", "private": True})
    gitea.api("POST", f"/repos/{USER}/files/issues", json={"title": "attachments"})

    def attach(name: str) -> tuple[str, bytes]:
        content = random.Random(name).randbytes(FILE_BYTES)
        return gitea.api("POST", f"/repos/{USER}/files/issues/1/assets", files={"attachment": (name, content)})["uuid"], content

    def assert_stored(uuid: str, content: bytes) -> None:
        assert browser.get(f"/attachments/{uuid}").content == content
        copy = cluster.directory / uuid
        cluster.run("get", f"gitea/attachments/{uuid[0]}/{uuid[1]}/{uuid}", "-o", str(copy))
        assert copy.read_bytes() == content
        assert not list(gitea.directory.rglob(uuid))

    old = attach("old.zip")
    assert_stored(*old)

    yield

    assert_stored(*old)
    assert_stored(*attach("new.zip"))


def queues(gitea: Gitea, database: Redis, receiver: Receiver) -> Iterator[None]:
    gitea.api("POST", "/user/repos", json={"name": "hooked"})
    hook = {"type": "gitea", "active": True, "events": ["issues"], "config": {"url": receiver.url, "content_type": "json"}}
    gitea.api("POST", f"/repos/{USER}/hooked/hooks", json=hook)
    titles = {f"old {number}" for number in range(JOBS)}
    for title in sorted(titles):
        gitea.api("POST", f"/repos/{USER}/hooked/issues", json={"title": title})
    wait_until("the first webhook", lambda: receiver.issue_titles)
    assert database.llen("webhook_sender_queue") > 0

    yield

    assert database.llen("webhook_sender_queue") > 0
    receiver.may_respond.set()
    wait_until("the webhooks from before the kill", lambda: receiver.issue_titles == titles)

    gitea.api("POST", f"/repos/{USER}/hooked/issues", json={"title": "new"})
    wait_until("a new webhook", lambda: "new" in receiver.issue_titles)


def connect(peer: Peer, gitea: Gitea, number: int) -> Redis:
    url = f"redis://{peer.frontend('resp-serial')}/{number}"
    return Redis.from_url(url, password=gitea.redis_password, decode_responses=True, socket_timeout=TIMEOUT_SECONDS)
