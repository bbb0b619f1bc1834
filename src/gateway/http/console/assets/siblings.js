// Concurrent values side by side. The one that is kept or typed replaces them all, on the condition that they are still as shown.

import { textOf, toHex } from "./bytes.js";
import { confirm } from "./dialog.js";
import { button, html } from "./dom.js";
import { changeWarnings, composeValue } from "./editor.js";
import { flatteningWarnings } from "./entry.js";
import { difference, isObject, isWithin } from "./json.js";
import { commit, exists, readWithConditions, valueMembers } from "./store.js";
import { download, rewriteObject } from "./transfer.js";
import { describe, renderValue } from "./value.js";

/**
 * The paths at which a value would turn a counter or set into plain JSON. The peer spares the unchanged ones in an object.
 * @param {Entry} entry @param {string} path @param {Value} value
 */
function rewrittenPaths({ conflicts }, path, value) {
  if (value.kind !== "json") return value.kind === "counter" || value.kind === "set" ? [path] : [];
  const siblings = conflicts.find((conflict) => conflict.path === path)?.values ?? [];
  const object = siblings.map((sibling) => (sibling.kind === "json" ? sibling.json : null)).find(isObject);
  if (!object || !isObject(value.json)) return [];
  return difference(object, value.json).paths.map((inner) => (path ? `${path}.${inner}` : inner));
}

/**
 * Writes a value in the place of the siblings at a path, with the latest of their expiries. Returns false if the user declines.
 * @param {Entry} entry @param {Why | null} why @param {string} path @param {Value} value @param {AbortSignal} [signal]
 */
async function keep(entry, why, path, value, signal) {
  if (path && value.kind === "bytes") throw new Error("A field of a document must be JSON.");
  const { current, conditions } = await readWithConditions(entry.key, [path]);
  signal?.throwIfAborted();
  if (!exists(current)) throw new Error("This key has been deleted, or has expired, since you opened it. Nothing was written.");

  const warnings = [...changeWarnings(entry, current, [path]), ...flatteningWarnings(why, rewrittenPaths(current, path, value))];
  if (warnings.length > 0 && !(await confirm("Keep it anyway?", warnings, "Keep anyway"))) return false;

  if (value.kind === "object") return rewriteObject(current, value);
  const content =
    value.kind === "set" ? { json: value.members.map((member) => textOf(member) ?? toHex(member).replace(/\s/g, "")) } : value;
  await commit(entry.key, [{ ...conditions[0], ...valueMembers(content), ttl: "keep" }]);
  return true;
}

/** @param {Entry} entry @param {Promise<Why | null>} why @param {(() => void) | null} onResolved Null if read-only. */
export function renderConflicts(entry, why, onResolved) {
  return entry.conflicts.map(({ path, values }) => {
    // An object's JSON omits the conflicts inside it, so writing it back would delete them.
    const hasInner = entry.conflicts.some((other) => other.path !== path && isWithin(other.path, path));
    const cards = values.map((value, index) => {
      const resolve = async () => (await keep(entry, await why, path, value)) && onResolved?.();
      const isPartial = hasInner && value.kind === "json" && isObject(value.json);
      return html(
        "article",
        { class: "sibling", "aria-label": `Sibling ${index + 1}` },
        html("header", {}, html("b", {}, `Sibling ${index + 1}`), html("span", { class: "dim" }, describe(value).join(" · "))),
        renderValue(value),
        html(
          "div",
          { class: "actions" },
          onResolved &&
            (isPartial
              ? html("span", { class: "dim" }, "To keep this one, resolve the conflicts inside it.")
              : button("Keep this", resolve, { class: "primary" })),
          !path && button("Download", () => download(entry.key, value)),
        ),
      );
    });
    const heading = html(
      "h3",
      {},
      `${values.length} concurrent values`,
      path && " at ",
      path && html("code", { class: "data" }, path),
    );
    const merge = async () =>
      (await composeValue(values[0], async (value, signal) => keep(entry, await why, path, value, signal))) && onResolved?.();
    const actions = onResolved && !hasInner && html("div", { class: "actions" }, button("Type a merged value", merge));
    return html("section", { class: "conflict" }, heading, html("div", { class: "siblings" }, ...cards), actions);
  });
}
