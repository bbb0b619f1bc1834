"""The tickets of a helpdesk, and the requests for them, each in the form of henge and of MongoDB."""

import json
import random
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import quote

COLLECTION = "tickets"
# Every key begins with this. Its brace is not closed, so it has no hash tag, and a query on it goes to all partitions.
ALL_TENANTS = "{tenant"
TENANTS_MAX = 100
# A tenth of a tenant's tickets are open, and the newest 20 should be only some of those.
TENANT_TICKETS_MIN = 500
CUSTOMER_TICKETS = 10
ASSIGNEE_TICKETS = 1_000
NEWEST_TICKETS = 20
PAGE_TICKETS = 10
LONG_PAGE_TICKETS = 100
BATCH_TICKETS = 500
# The number of tickets that the requests for one ticket choose from.
SAMPLED_TICKETS = 10_000
# load.rs puts the number of each request in the place of this.
PLACEHOLDER = "############"
TWO_DISKS = {"w": "majority", "j": True}
# A prime above any number of tickets, so that multiplying by it permutes their numbers.
SCATTER = 2_654_435_761
# With the other fields, this makes about 1,000 bytes of JSON.
DESCRIPTION_BYTES = 640
# Tickets quote from a text that is too long for a block of them to repeat itself, and so to compress unusually well.
RANDOM = random.Random(0)
WORDS = ["".join(RANDOM.choices("etaoinshrdlucmfw", k=RANDOM.randint(2, 9))) for _ in range(5_000)]
TEXT = " ".join(RANDOM.choices(WORDS, k=200_000))
# Without it, an overloaded peer would end a page early.
DEADLINE_MS = 60_000


@dataclass
class Query:
    url: str
    command: dict[str, Any]
    method: str = "GET"
    body: str = ""
    # One more line of the HTTP head.
    header: str = ""


def compact_json(document: dict[str, Any]) -> str:
    return json.dumps(document, separators=(",", ":"))


def keys_url(prefix: str, *parameters: str) -> str:
    return "/keys?" + "&".join(quote(part, safe="=") for part in (f"prefix={prefix}", *parameters, f"deadline={DEADLINE_MS}"))


def update_one(key: str, change: dict[str, Any]) -> dict[str, Any]:
    return {"update": COLLECTION, "updates": [{"q": {"_id": key}, "u": change}], "writeConcern": TWO_DISKS}


class Helpdesk:
    """`size` is the number of tickets, a multiple of ASSIGNEE_TICKETS."""

    def __init__(self, size: int) -> None:
        self.size = size
        self.tenants = min(TENANTS_MAX, size // TENANT_TICKETS_MIN)

    def key(self, number: int) -> str:
        return f"{{tenant{number % self.tenants}}}ticket:{number}"

    def ticket(self, number: int) -> dict[str, Any]:
        position, tenant = divmod(number, self.tenants)
        # The tickets of a customer or assignee are neighbours neither by key nor by the time of their insertion.
        scattered = number * SCATTER % self.size
        customer = f"c{scattered // CUSTOMER_TICKETS}"
        created = 1_700_000_000 + 30 * number
        offset = number * SCATTER % (len(TEXT) - DESCRIPTION_BYTES)
        return {
            "_id": self.key(number),
            "tenant": f"tenant{tenant}",
            "customer": customer,
            # load.rs counts the tickets in a response by this domain.
            "email": f"{customer}@example.org",
            "assignee": f"a{scattered // ASSIGNEE_TICKETS}",
            "status": "open" if position % 10 == 0 else "closed",
            "priority": offset % 4,
            "channel": ("email", "chat", "phone")[offset % 3],
            "created": created,
            "updated": created + offset % 86_400,
            "replies": offset % 12,
            "escalated": offset % 17 == 0,
            "tags": [WORDS[offset % 50], WORDS[50 + offset % 49]],
            "subject": TEXT[offset // 2 : offset // 2 + 60],
            "description": TEXT[offset : offset + DESCRIPTION_BYTES],
        }

    def matches(self) -> Iterator[Query]:
        for number in range(self.size // CUSTOMER_TICKETS):
            url = keys_url(ALL_TENANTS, f'where=customer="c{number}"', "values")
            yield Query(url, {"find": COLLECTION, "filter": {"customer": f"c{number}"}})

    def newest(self) -> Iterator[Query]:
        for number in range(self.tenants):
            parameters = ['where=status="open"', "order=created", "reverse", f"limit={NEWEST_TICKETS}", "values"]
            conditions = {"tenant": f"tenant{number}", "status": "open"}
            command = {"find": COLLECTION, "filter": conditions, "sort": {"created": -1}, "limit": NEWEST_TICKETS}
            yield Query(keys_url(f"{{tenant{number}}}ticket:", *parameters), command)

    def counts(self) -> Iterator[Query]:
        for number in range(self.size // ASSIGNEE_TICKETS):
            url = keys_url(ALL_TENANTS, f'where=assignee="a{number}"', "count")
            yield Query(url, {"count": COLLECTION, "query": {"assignee": f"a{number}"}})

    def pages(self, limit: int = PAGE_TICKETS) -> Iterator[Query]:
        keys = sorted(map(self.key, range(self.size)))
        for key in keys[:-limit:PAGE_TICKETS]:
            url = keys_url(ALL_TENANTS, f"after={key}", f"limit={limit}", "values")
            yield Query(url, {"find": COLLECTION, "filter": {"_id": {"$gt": key}}, "sort": {"_id": 1}, "limit": limit})

    def long_pages(self) -> Iterator[Query]:
        return self.pages(LONG_PAGE_TICKETS)

    def sample(self) -> list[int]:
        return random.Random(0).sample(range(self.size), min(SAMPLED_TICKETS, self.size))

    def gets(self) -> Iterator[Query]:
        for key in map(self.key, self.sample()):
            yield Query(f"/doc/{quote(key)}", {"find": COLLECTION, "filter": {"_id": key}, "limit": 1, "singleBatch": True})

    def insertions(self, collection: str = "inserted") -> Iterator[Query]:
        for ticket in map(self.ticket, self.sample()):
            command = {"insert": collection, "documents": [{**ticket, "_id": PLACEHOLDER}], "writeConcern": TWO_DISKS}
            yield Query(f"/doc/{collection}:{PLACEHOLDER}", command, "PUT", compact_json(ticket))

    def creations(self) -> Iterator[Query]:
        """MongoDB's insert always requires that the key is absent."""
        return (replace(query, header="If-None-Match: *") for query in self.insertions("created"))

    def batches(self) -> Iterator[Query]:
        numbers = self.sample()
        for first in range(0, len(numbers), BATCH_TICKETS):
            batch = numbers[first : first + BATCH_TICKETS]
            tickets = [{**self.ticket(number), "_id": f"loaded:{PLACEHOLDER}:{number}"} for number in batch]
            command = {"insert": "loaded", "documents": tickets, "ordered": False, "writeConcern": TWO_DISKS}
            entries = [{"key": ticket["_id"], "json": ticket} for ticket in tickets]
            yield Query("/batch/put", command, "POST", compact_json({"entries": entries}))

    def patches(self) -> Iterator[Query]:
        for key in map(self.key, self.sample()):
            change = {"seen": PLACEHOLDER}
            yield Query(f"/doc/{quote(key)}", update_one(key, {"$set": change}), "PATCH", compact_json(change))

    def increments(self) -> Iterator[Query]:
        for key in map(self.key, self.sample()):
            yield Query(f"/doc/{quote(key)}/views", update_one(key, {"$inc": {"views": 1}}), "POST", compact_json({"increment": 1}))

    def updates(self, name: str = "checked") -> Iterator[Query]:
        """Each changes a ticket if it meets a condition, and returns it.

        Every workload sets a field of its own, since MongoDB would skip a change that an earlier one has made.
        """
        for key in map(self.key, self.sample()):
            update = {"query": {"_id": key, "priority": {"$gte": 0}}, "update": {"$set": {name: PLACEHOLDER}}, "new": True}
            command = {"findAndModify": COLLECTION, **update, "writeConcern": TWO_DISKS}
            yield Query(f"/doc/{quote(key)}?if=priority%3E%3D0&return", command, "PATCH", compact_json({name: PLACEHOLDER}))

    def keyed_updates(self) -> Iterator[Query]:
        """MongoDB's side stays as it is, without the session that a retryable write would need."""
        return (replace(query, header=f"Idempotency-Key: {PLACEHOLDER}") for query in self.updates("keyed"))
