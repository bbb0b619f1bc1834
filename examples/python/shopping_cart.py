"""Dynamo's shopping cart: two devices edit one cart concurrently, and no added item is lost, even if a peer fails meanwhile.

Start a cluster with `henge up`, then run `python3 examples/python/shopping_cart.py http://127.0.0.1:750{1,2,3}`.
If the cluster needs a token, put it into HENGE_TOKEN.
"""

import os
import sys
from typing import TypedDict

from henge_client import Client

KEY = "example:cart"


class Cart(TypedDict):
    items: list[str]


def merge_and_add(siblings: list[Cart], item: str) -> Cart:
    """A union keeps every addition. As in Dynamo, a concurrently removed item can reappear."""
    return {"items": sorted({item}.union(*(cart["items"] for cart in siblings)))}


def show(label: str, carts: list[Cart]) -> None:
    # A put that was repeated at another peer can leave the same cart twice.
    print(f"{label}:", " | ".join(sorted({", ".join(cart["items"]) for cart in carts})))


def main(peers: list[str]) -> None:
    db = Client(peers, token=os.environ.get("HENGE_TOKEN"))
    db.put(KEY, {"items": ["bread"]})

    # Both devices read before either writes, so neither write supersedes the other.
    phone = db.get(KEY)
    laptop = db.get(KEY)
    db.put(KEY, merge_and_add(phone.values, "milk"), phone.context)
    db.put(KEY, merge_and_add(laptop.values, "eggs"), laptop.context)
    show("siblings", db.get(KEY).values)

    # `update` does the same read, merge and write in one call.
    db.update(KEY, lambda siblings: merge_and_add(siblings, "tea"))
    show("resolved", db.get(KEY).values)


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit("usage: shopping_cart.py URL...")
    main(sys.argv[1:])
