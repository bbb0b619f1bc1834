"""A client for henge's documents over HTTP, to be copied into an application. It needs only Python 3.11.

It repeats a failed request at the next peer. Each write that could count twice has an Idempotency-Key, and so needs a majority
of its key's owners. Puts, deletes and changes of sets do without, so that they also work during a network partition.
"""

import base64
import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any
from urllib.parse import quote, urlencode, urlsplit
from uuid import uuid4

Key = str | bytes
Json = Any


@dataclass(frozen=True)
class Siblings:
    """The concurrent values of a key. There is usually one, and none if the key is missing."""

    values: list[Json]
    # A put or delete with this context replaces exactly these values.
    context: str
    # For `if_match` in a transaction. A missing key has none.
    etag: str | None


class HengeError(Exception):
    """A failed request. `status` is None without a response, and `problem` is henge's description of the error, if any.

    If `outcome_unknown` is true, the write may have taken effect or may still do so.
    """

    def __init__(self, message: str, status: int | None = None, problem: Json = None, *, outcome_unknown: bool = False) -> None:
        super().__init__(message)
        self.status = status
        self.problem = problem
        self.outcome_unknown = outcome_unknown


class Client:
    """`peers` are URLs such as http://127.0.0.1:7501. For https with a private CA, set SSL_CERT_FILE.

    `timeout` is the longest wait for a peer to connect or send, in seconds. It should exceed the peers' own deadline of 5 s.
    """

    def __init__(self, peers: Sequence[str], *, token: str | None = None, timeout: float = 10) -> None:
        self._peers = [urlsplit(peer) for peer in peers]
        if not self._peers or any(peer.scheme not in ("http", "https") or not peer.hostname for peer in self._peers):
            raise ValueError(f"peers must be a list of URLs such as http://127.0.0.1:7501, not {peers!r}")
        self._token = token
        self._timeout = timeout
        self._preferred = 0

    def get(self, key: Key) -> Siblings:
        """Reads all concurrent values of a key, as whole documents."""
        found = self._request("GET", _document(key) + "?siblings")
        return Siblings(found["values"], found["context"], found.get("etag"))

    def put(self, key: Key, value: Json, context: str | None = None) -> None:
        """Stores a document. With the context of a read, writes that the read has not seen are kept as siblings."""
        self._request("PUT", _document(key), _encode(value), context)

    def update(self, key: Key, merge: Callable[[list[Json]], Json]) -> Json:
        """Replaces a key's siblings by `merge(siblings)`, and returns that. A concurrent write becomes a new sibling.

        The same change can appear in several siblings, so merge by union or maximum, and not by sum.
        """
        siblings = self.get(key)
        value = merge(siblings.values)
        self.put(key, value, siblings.context)
        return value

    def delete(self, key: Key, context: str | None = None) -> None:
        """Deletes a key or, with the context of a read, only the values of that read."""
        self._request("DELETE", _document(key), context=context)

    def increment(self, key: Key, amount: int = 1, *, path: Sequence[str] = ()) -> None:
        """Adds to the counter at a path, such as ["views"]."""
        self._request("POST", _document(key, path), _encode({"increment": amount}), once=True)

    def patch(self, key: Key, patch: Json, *, when: Iterable[str] = ()) -> Json:
        """Applies a merge patch, and returns the new document.

        `when` has conditions like those of `scan`. If one is false, it raises an error with status 412.
        """
        return self._request("PATCH", _document(key) + _returning(when), _encode(patch), once=True)

    def append(self, key: Key, path: Sequence[str], element: Json, *, when: Iterable[str] = ()) -> Json:
        """Appends to the array at a path, and returns that array. `when` is as for `patch`."""
        return self._request("POST", _document(key, path) + _returning(when), _encode({"append": [element]}), once=True)

    def change_set(self, key: Key, *, add: Sequence[Key] = (), remove: Sequence[Key] = (), path: Sequence[str] = ()) -> None:
        """Adds and removes members of the set at a path."""
        self._request("POST", _document(key, path), _encode({"add": add, "remove": remove}))

    def scan(
        self,
        prefix: Key,
        *,
        where: Iterable[str] = (),
        order: str | None = None,
        reverse: bool = False,
        fields: Iterable[str] = (),
        page_size: int = 100,
    ) -> Iterator[tuple[Key, list[Json]]]:
        """Yields each key with this prefix, in order, and its siblings.

        `where` has conditions such as 'total>=100', 'status in ["open","held"]', 'tags has "bug"', 'email exists' or
        'closed missing'. `order` is a dotted path to sort by, and leaves out the documents without a scalar there. It raises an
        error with status 503 if its index takes long to build: try again. `fields` cuts each document down to these dotted paths.

        Keys that hold raw bytes are left out. A key is bytes only if it is not UTF-8. Pages are fetched as they are needed, and are
        not a snapshot.
        """
        fields = _strings("fields", fields)
        query = [*_filter(prefix, where), ("siblings", "true"), ("reverse", str(reverse).lower()), ("limit", str(page_size))]
        if order is not None:
            query.append(("order", order))
        if fields:
            query.append(("fields", ",".join(fields)))

        for page in self._pages("GET", "/keys?" + urlencode(query)):
            for entry in page["entries"]:
                if entry["status"] == 409:
                    continue
                if "problem" in entry:
                    raise HengeError(entry["problem"]["detail"], entry["status"], entry["problem"])
                key = entry["key"] if isinstance(entry["key"], str) else base64.b64decode(entry["key"]["base64"])
                yield key, entry["values"]

    def count(self, prefix: Key, *, where: Iterable[str] = ()) -> int:
        """The number of keys with this prefix that meet the conditions, which are those of `scan`. It is not a snapshot."""
        # A count that runs out of time has a `next`, which carries the sum so far.
        *_, last = self._pages("GET", "/keys?" + urlencode([*_filter(prefix, where), ("count", "true")]))
        return int(last["count"])

    def delete_prefix(self, prefix: Key) -> int:
        """Deletes the keys with this prefix, and returns their number, which is too low if a response was lost.

        This is not atomic. After any error, some keys may be gone: call it again.
        """
        return sum(page["deleted"] for page in self._pages("DELETE", "/keys?" + urlencode({"prefix": prefix})))

    def transact(self, operations: Sequence[Mapping[str, Json]]) -> Json:
        """Runs all of the operations or none, and returns henge's response. A false condition raises an error with status 412."""
        return self._request("POST", "/transact", _encode({"operations": operations}), once=True)

    def changes(self, prefix: Key, cursor: str | None, *, wait: int = 30, refresh: Sequence[Key] = ()) -> Json:
        """Returns the next page of the change feed, with one value for each key. It waits up to `wait` seconds for a change.

        An error with status 410 means that the consumer must start again. search_index.py has the whole loop.
        """
        body = _encode({"prefix": prefix, "cursor": cursor, "wait": wait, "refresh": refresh})
        return self._request("POST", "/changes?lww", body, wait=wait)

    def _pages(self, method: str, target: str | None) -> Iterator[Json]:
        # A page may be empty although more follow.
        while target is not None:
            page = self._request(method, target)
            yield page
            target = page.get("next")

    def _request(
        self, method: str, target: str, body: bytes | None = None, context: str | None = None, *, once: bool = False, wait: int = 0
    ) -> Json:
        """Tries each peer at most once. With `once`, the attempts share an idempotency key."""
        headers = {"Connection": "close"}
        if body is not None:
            headers["Content-Type"] = "application/json"
        if once:
            headers["Idempotency-Key"] = str(uuid4())
        if context:
            headers["Henge-Context"] = context
        if self._token:
            headers["Authorization"] = f"Bearer {self._token}"

        first = self._preferred
        attempts = 0
        was_unknown = False
        while True:
            index = (first + attempts) % len(self._peers)
            attempts += 1
            try:
                return self._send(index, method, target, body, headers, timeout=self._timeout + wait)
            except HengeError as error:
                is_peer_at_fault = error.status is None or error.status >= 500
                if is_peer_at_fault:
                    self._preferred = (index + 1) % len(self._peers)

                # A later refusal does not undo an earlier attempt. But with a key, a 412 is the response to all of them.
                was_unknown = (was_unknown or error.outcome_unknown) and not (once and error.status == 412)
                error.outcome_unknown = was_unknown and method != "GET"
                if not is_peer_at_fault or attempts == len(self._peers):
                    raise

    def _send(self, index: int, method: str, target: str, body: bytes | None, headers: Mapping[str, str], *, timeout: float) -> Json:
        peer = self._peers[index]
        name = f"{method} {peer.scheme}://{peer.netloc}{target}"
        connection_type = HTTPSConnection if peer.scheme == "https" else HTTPConnection
        is_connected = False
        try:
            with closing(connection_type(peer.netloc, timeout=self._timeout)) as connection:
                # Connecting separately tells a request that was never sent from one whose response was lost.
                connection.connect()
                connection.sock.settimeout(timeout)
                is_connected = True
                connection.request(method, target, body, headers)
                response = connection.getresponse()
                content = response.read()
        except (OSError, HTTPException) as error:
            raise HengeError(f"{name} failed: {error}", outcome_unknown=is_connected) from error

        if 200 <= response.status < 300:
            return json.loads(content) if content else None

        is_problem = response.getheader("Content-Type") == "application/problem+json"
        problem = json.loads(content) if is_problem else None
        reason = f"{problem['detail']}; {problem['next']}" if problem else response.reason
        # Only 503 and 507 promise that nothing was done. A proxy's 502, for example, does not.
        is_unknown = response.status >= 500 and response.status not in (503, 507)
        raise HengeError(f"{name} gave {response.status}: {reason}", response.status, problem, outcome_unknown=is_unknown)


def _document(key: Key, path: Sequence[str] = ()) -> str:
    if isinstance(path, str):
        raise TypeError(f"path must be a list of names, such as [{path!r}]")
    return "/doc/" + "/".join(quote(segment, safe="") for segment in (key, *path))


def _returning(when: Iterable[str]) -> str:
    return "?" + urlencode([("return", "true"), *(("if", condition) for condition in _strings("when", when))])


def _filter(prefix: Key, where: Iterable[str]) -> list[tuple[str, Key]]:
    return [("prefix", prefix), *(("where", condition) for condition in _strings("where", where))]


def _strings(name: str, strings: Iterable[str]) -> list[str]:
    if isinstance(strings, str):
        raise TypeError(f"{name} must be a list, such as [{strings!r}]")
    return list(strings)


def _encode(value: Json) -> bytes:
    """Writes bytes as {"base64": ...}, which is how henge takes binary keys and members of sets."""
    return json.dumps(value, allow_nan=False, default=lambda binary: {"base64": base64.b64encode(binary).decode()}).encode()
