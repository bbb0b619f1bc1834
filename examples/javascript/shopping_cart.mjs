// Dynamo's shopping cart: two devices edit one cart concurrently, and no added item is lost, even if a peer fails meanwhile.
//
// Start a cluster with `henge up`, then run `node examples/javascript/shopping_cart.mjs http://127.0.0.1:750{1,2,3}`.
// If the cluster needs a token, put it into HENGE_TOKEN.

import { argv, env, exit } from "node:process";
import { Client } from "./henge_client.mjs";

const KEY = "example:cart";

/** @typedef {{ items: string[] }} Cart */

/**
 * A union keeps every addition. As in Dynamo, a concurrently removed item can reappear.
 * @param {Cart[]} siblings
 * @param {string} item
 * @returns {Cart}
 */
function mergeAndAdd(siblings, item) {
  return { items: [...new Set([item, ...siblings.flatMap((cart) => cart.items)])].sort() };
}

/**
 * @param {string} label
 * @param {Cart[]} carts
 */
function show(label, carts) {
  // A put that was repeated at another peer can leave the same cart twice.
  const distinct = new Set(carts.map((cart) => cart.items.join(", ")));
  console.log(`${label}: ${[...distinct].sort().join(" | ")}`);
}

const peers = argv.slice(2);
if (peers.length === 0) {
  console.error("usage: shopping_cart.mjs URL...");
  exit(1);
}

const db = new Client(peers, { token: env.HENGE_TOKEN });
await db.put(KEY, { items: ["bread"] });

// Both devices read before either writes, so neither write supersedes the other.
const phone = await db.get(KEY);
const laptop = await db.get(KEY);
await db.put(KEY, mergeAndAdd(phone.values, "milk"), phone.context);
await db.put(KEY, mergeAndAdd(laptop.values, "eggs"), laptop.context);
show("siblings", (await db.get(KEY)).values);

// `update` does the same read, merge and write in one call.
await db.update(KEY, (siblings) => mergeAndAdd(siblings, "tea"));
show("resolved", (await db.get(KEY)).values);
