// One key: its value or siblings, and what can be done with them.

import { keyTitle } from "./database.js";
import { openForm } from "./dialog.js";
import { button, byId, fill, html, messageOf, toast } from "./dom.js";
import { editValue } from "./editor.js";
import { keyExpiry } from "./entry.js";
import { duration } from "./format.js";
import { removeFromList } from "./key-list.js";
import { hideReplicas, showReplicas } from "./replicas.js";
import { renderConflicts } from "./siblings.js";
import { isSortedSet } from "./sorted-set.js";
import { exists, explain, grant, read, remove } from "./store.js";
import { download } from "./transfer.js";
import { describe, renderValue } from "./value.js";

const panel = byId("entry");

/** Counts reads, so that a late response to an earlier one is ignored. */
let latest = 0;
/** @type {Bytes | null} */
let opened = null;

/** Returns what it shows, or null if the read has failed or is outdated. @param {Bytes | null} key */
export async function openKey(key) {
  const number = ++latest;
  opened = key;
  byId("keys").classList.toggle("has-key", key !== null);
  hideReplicas();
  if (!key) {
    fill(panel, ...introduction());
    return null;
  }

  const title = html("h2", { class: "data" }, keyTitle(key));
  const reload = button("Reload", () => openKey(key));
  fill(panel, html("header", {}, title), html("p", { class: "dim" }, "Loading…"));
  panel.focus({ preventScroll: true });
  // This waits for every peer, so the value is shown without it. It starts first, because a read repairs stale replicas.
  const explained = explain(key);
  explained.then(
    (why) => number === latest && showReplicas(why),
    (error) => number === latest && showReplicas(messageOf(error)),
  );
  try {
    const [entry, { mayWrite }] = await Promise.all([read(key), grant()]);
    if (number !== latest) return null;
    const why = explained.catch(() => null);
    show(entry, why, { title, reload, mayWrite });
    return entry;
  } catch (error) {
    if (number === latest) fill(panel, html("header", {}, title, reload), html("p", { class: "notice bad" }, messageOf(error)));
    return null;
  }
}

/**
 * Reads a key after a write, and reports the result. A concurrent write may have survived it.
 * @param {Bytes} key @param {"Saved" | "Resolved" | "Deleted"} outcome
 */
async function reportWrite(key, outcome) {
  const entry = await (key === opened ? openKey(key) : read(key).catch(() => null));
  if (entry && !exists(entry)) removeFromList(key);

  if (entry && outcome === "Deleted" && exists(entry)) toast("The key still exists: another client has written it.", "warn");
  else if (entry && entry.conflicts.length > 0) toast("Written, but the key has siblings.", "warn");
  else toast(outcome);
}

/**
 * @param {Entry} entry @param {Promise<Why | null>} why
 * @param {{title: HTMLElement, reload: HTMLElement, mayWrite: boolean}} view
 */
function show(entry, why, { title, reload, mayWrite }) {
  const { key, value, conflicts } = entry;
  const edit = async () => (await editValue(entry, await why)) && reportWrite(key, "Saved");
  const erase = async () => {
    // A busy counter changes all the time, which a delete with its context would not get past.
    const keepsLaterWrites = value?.kind !== "counter";
    const note = keepsLaterWrites
      ? "A write made since you opened it is kept."
      : "That includes the increments since you opened it.";
    const body = [html("p", { class: "data" }, keyTitle(key)), html("p", { class: "dim" }, note)];
    const action = () => remove(entry, keepsLaterWrites);
    if (!(await openForm({ title: "Delete this key?", body, submit: "Delete", tone: "danger", action }))) return;
    await reportWrite(key, "Deleted");
  };
  const whole = conflicts.length === 0 ? value : null;
  const actions = html(
    "div",
    { class: "actions" },
    mayWrite && (whole?.kind === "json" || whole?.kind === "bytes") && button("Edit", edit, { class: "primary" }),
    whole && button("Download", () => download(key, whole)),
    reload,
    mayWrite && exists(entry) && button("Delete", erase, { class: "risky" }),
  );
  const facts = html(
    "p",
    { class: "facts" },
    // With conflicts, the value lacks some fields, so only its kind is given.
    ...(value ? describe(value).slice(0, whole ? undefined : 1) : []).map((fact) => html("span", { class: "pill" }, fact)),
    conflicts.length > 0 && html("span", { class: "pill warn" }, "siblings"),
  );
  why.then((versions) => facts.append(...expiryTexts(entry, versions).map((text) => html("span", { class: "pill move" }, text))));
  const isSorted = value?.kind === "json" && isSortedSet(value.json);
  const remark = (/** @type {string} */ text) => html("p", { class: "dim" }, text);
  fill(
    panel,
    html("header", {}, title, actions),
    exists(entry) ? facts : remark("This key does not exist."),
    ...renderConflicts(entry, why, mayWrite ? () => reportWrite(key, "Resolved") : null),
    value && conflicts.length > 0 && html("h3", {}, `${isSorted ? "Members" : "Fields"} without conflicts`),
    value && renderValue(value),
    value?.kind === "counter" && remark("Change a counter with henge incr, or INCR over the Redis protocol."),
    value?.kind === "set" && remark("Change a set with SADD and SREM over the Redis protocol."),
  );
}

/** @param {Entry} entry @param {Why | null} why */
function expiryTexts(entry, why) {
  const { at, isMixed } = keyExpiry(entry, why);
  const texts = typeof at === "number" ? [`expires in ${duration(at - Date.now())}`] : [];
  if (isMixed && entry.expiresAt !== null) texts.push(`first part expires in ${duration(entry.expiresAt - Date.now())}`);
  return texts;
}

function introduction() {
  const examples = [
    `curl -X PUT --data-binary 'hello' ${location.origin}/kv/greeting`,
    `curl -X PUT --json '{"name":"Ada","born":1815}' ${location.origin}/doc/ada`,
    `curl ${location.origin}/doc/ada/name`,
  ];
  return [
    html("h2", {}, "Select a key"),
    html("p", { class: "dim" }, "Or create one, here or from a terminal:"),
    html("pre", { class: "value data" }, examples.join("\n")),
  ];
}
