"""Keeps an SQLite file in step with the keys under a prefix, and searches the text of their values.

    python3 search_index.py follow notes.db note: http://127.0.0.1:7501 http://127.0.0.1:7502
    python3 search_index.py search notes.db 'quorum OR gossip'

`follow` may be killed at any time, since it commits each page together with its cursor. It takes a token from HENGE_TOKEN.
"""

import argparse
import base64
import json
import math
import os
import sqlite3
import sys
import time
from collections.abc import Iterator
from http import HTTPStatus

from henge_client import Client, HengeError, Json

WAIT_SECONDS = 30
# The most that one request may refresh.
REFRESH_KEYS_MAX = 1_000
REFRESH_BYTES_MAX = 128 << 10

SCHEMA = """
PRAGMA journal_mode = WAL;
CREATE TABLE IF NOT EXISTS feed (cursor TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS entries (id INTEGER PRIMARY KEY, key BLOB NOT NULL UNIQUE, value TEXT NOT NULL, expiry_ms INTEGER);
CREATE INDEX IF NOT EXISTS expiries ON entries (expiry_ms) WHERE expiry_ms IS NOT NULL;
CREATE VIRTUAL TABLE IF NOT EXISTS words USING fts5 (text);
"""


def follow(db: sqlite3.Connection, client: Client, prefix: str) -> None:
    """Applies pages for ever."""
    # Values expire by the peers' clock, which is ahead of this machine's by this much.
    offset_ms = 0
    while True:
        (cursor,) = db.execute("SELECT cursor FROM feed").fetchone() or (None,)
        refresh, wait = plan_refresh(db, clock_ms() + offset_ms)
        try:
            page = client.changes(prefix, cursor, wait=wait, refresh=refresh)
        except HengeError as error:
            if error.status == HTTPStatus.GONE:
                with db:
                    db.execute("DELETE FROM feed")
            elif error.status is None or error.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
                # The client has tried every peer.
                print(f"retrying: {error}", file=sys.stderr)
                time.sleep(1)
            else:
                raise
            continue

        offset_ms = page["time_ms"] - clock_ms()
        with db:
            # Without a cursor the feed lists all keys, and cannot report those that have been deleted.
            if cursor is None:
                db.execute("DELETE FROM entries")
                db.execute("DELETE FROM words")
            for event in page["events"]:
                apply(db, event)
            db.execute("REPLACE INTO feed (rowid, cursor) VALUES (1, ?)", [page["cursor"]])


def plan_refresh(db: sqlite3.Connection, now_ms: int) -> tuple[list[bytes], int]:
    """Returns the keys that have expired, and the seconds that a request may wait until the next one does.

    Such a key is read again instead of being deleted, because only one of its fields may have expired.
    """
    query = "SELECT key, expiry_ms FROM entries WHERE expiry_ms IS NOT NULL ORDER BY expiry_ms LIMIT ?"
    keys: list[bytes] = []
    size = 0
    for key, expiry_ms in db.execute(query, [REFRESH_KEYS_MAX]).fetchall():
        if expiry_ms > now_ms and not keys:
            return [], min(WAIT_SECONDS, math.ceil((expiry_ms - now_ms) / 1_000))
        size += len(key)
        if expiry_ms > now_ms or size > REFRESH_BYTES_MAX:
            break
        keys.append(key)
    return keys, 0 if keys else WAIT_SECONDS


def apply(db: sqlite3.Connection, event: Json) -> None:
    """Replaces or removes one key. An event may repeat, which does no harm."""
    key = event["key"].encode() if isinstance(event["key"], str) else base64.b64decode(event["key"]["base64"])
    db.execute("DELETE FROM words WHERE rowid = (SELECT id FROM entries WHERE key = ?)", [key])
    db.execute("DELETE FROM entries WHERE key = ?", [key])
    if event["status"] == HTTPStatus.NOT_FOUND:
        return

    value = event["value"]
    row = [key, json.dumps(value), event.get("expiry_ms")]
    entry = db.execute("INSERT INTO entries (key, value, expiry_ms) VALUES (?, ?, ?)", row).lastrowid
    # Binary data and large objects have no text.
    content = value.get("text") if event["kind"] in ("bytes", "object") else value
    db.execute("INSERT INTO words (rowid, text) VALUES (?, ?)", [entry, " ".join(strings(content))])


def strings(value: Json) -> Iterator[str]:
    """Yields the strings of a document, without the names of its fields."""
    if isinstance(value, str):
        # JSON allows half of a surrogate pair, which SQLite would refuse.
        yield value.encode(errors="replace").decode()
    elif isinstance(value, dict | list):
        for part in value.values() if isinstance(value, dict) else value:
            yield from strings(part)


def search(db: sqlite3.Connection, query: str) -> None:
    """Prints the keys that match an FTS5 query, best first, each with an excerpt."""
    sql = """SELECT key, snippet(words, 0, '[', ']', '...', 12) FROM words JOIN entries ON id = words.rowid
             WHERE words MATCH ? ORDER BY rank"""
    for key, excerpt in db.execute(sql, [query]):
        print(key.decode(errors="backslashreplace"), " ".join(excerpt.split()), sep="\t")


def clock_ms() -> int:
    return time.time_ns() // 1_000_000


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    commands = parser.add_subparsers(dest="command", required=True)
    following = commands.add_parser("follow")
    following.add_argument("file")
    following.add_argument("prefix")
    following.add_argument("peers", nargs="+")
    searching = commands.add_parser("search")
    searching.add_argument("file")
    searching.add_argument("query")
    args = parser.parse_args()
    # A document may have an integer of any length, and Python by default converts only those of up to 4,300 digits.
    sys.set_int_max_str_digits(0)

    try:
        db = sqlite3.connect(args.file)
        if args.command == "follow":
            db.executescript(SCHEMA)
            follow(db, Client(args.peers, token=os.environ.get("HENGE_TOKEN")), args.prefix)
        else:
            search(db, args.query)
    except (HengeError, sqlite3.Error) as error:
        sys.exit(f"{args.file}: {error}")


if __name__ == "__main__":
    main()
