// Concurrent values side by side. The one that is kept or typed is written with the context of the read, which supersedes them all.

import { textOf, toHex } from "./bytes.js";
import { confirm } from "./dialog.js";
import { button, html } from "./dom.js";
import { composeValue } from "./editor.js";
import { commonExpiry, flatteningWarnings } from "./entry.js";
import { isObject, isWithin, pathNames } from "./json.js";
import { put, putMember } from "./store.js";
import { download, rewriteObject } from "./transfer.js";
import { describe, renderValue } from "./value.js";

/**
 * Writes a value in the place of the siblings at a path. Returns false if the user declines.
 * @param {Entry} entry @param {Why | null} why @param {string} path @param {Value} value
 */
async function keep(entry, why, path, value) {
  if (path && value.kind === "bytes") throw new Error("A field of a document must be JSON.");
  const common = commonExpiry(entry, why, path);
  const expiresAt = common === "mixed" ? null : common;
  const isPlain = value.kind === "bytes" || value.kind === "object" || (value.kind === "json" && !isObject(value.json));
  const warnings = isPlain ? [] : flatteningWarnings(why, [path]);
  if (common === "mixed") warnings.push("The siblings expire at different times. The one you keep will not expire.");
  if (warnings.length > 0 && !(await confirm("Keep it anyway?", warnings, "Keep anyway"))) return false;

  if (value.kind === "object") return rewriteObject(entry, value, expiresAt);
  if (value.kind === "bytes") {
    await put(entry, value, expiresAt);
  } else {
    const json =
      value.kind === "set" ? value.members.map((member) => textOf(member) ?? toHex(member).replace(/\s/g, "")) : value.json;
    await (path ? putMember(entry, pathNames(path), json, expiresAt) : put(entry, { json }, expiresAt));
  }
  return true;
}

/** @param {Entry} entry @param {Promise<Why | null>} why @param {() => void} onResolved */
export function renderConflicts(entry, why, onResolved) {
  return entry.conflicts.map(({ path, values }) => {
    // An object's JSON omits the conflicts inside it, so writing it back would delete them.
    const hasInner = entry.conflicts.some((other) => other.path !== path && isWithin(other.path, path));
    const cards = values.map((value, index) => {
      const resolve = async () => (await keep(entry, await why, path, value)) && onResolved();
      const isPartial = hasInner && value.kind === "json" && isObject(value.json);
      return html(
        "article",
        { class: "sibling", "aria-label": `Sibling ${index + 1}` },
        html("header", {}, html("b", {}, `Sibling ${index + 1}`), html("span", { class: "dim" }, describe(value).join(" · "))),
        renderValue(value),
        html(
          "div",
          { class: "actions" },
          isPartial
            ? html("span", { class: "dim" }, "To keep this one, resolve the conflicts inside it.")
            : button("Keep this", resolve, { class: "primary" }),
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
    const merge = async () => (await composeValue(values[0], async (value) => keep(entry, await why, path, value))) && onResolved();
    const actions = !hasInner && html("div", { class: "actions" }, button("Type a merged value", merge));
    return html("section", { class: "conflict" }, heading, html("div", { class: "siblings" }, ...cards), actions);
  });
}
