// The keyboard shortcuts of the two lists of keys.

import { byId } from "./dom.js";

export function startShortcuts() {
  addEventListener("keydown", (event) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step) moveFocus(event, step);
    else if (event.key === "/") focusSearch(event);
  });
}

/** The elements of the serial view while that is open, and otherwise those of the Keys view. */
function currentList() {
  const ids = byId("serial").hidden ? ["prefix", "key-list", "back"] : ["serial-prefix", "serial-list", "serial-back"];
  const [prefix, list, back] = ids.map(byId);
  return { prefix, list, back };
}

/** @param {KeyboardEvent} event @param {number} step */
function moveFocus(event, step) {
  const { prefix, list } = currentList();
  const stops = [prefix, ...list.querySelectorAll("a")];
  const index = stops.findIndex((stop) => stop === event.target);
  if (index < 0) return;
  event.preventDefault();
  stops[index + step]?.focus();
}

/** @param {KeyboardEvent} event */
function focusSearch(event) {
  const { prefix, back } = currentList();
  const isTyping = event.target instanceof Element && event.target.matches("textarea, input:not([type=checkbox])");
  if (event.ctrlKey || event.metaKey || isTyping || document.querySelector("dialog")) return;
  event.preventDefault();
  if (prefix.checkVisibility()) return prefix.focus();
  addEventListener("hashchange", () => prefix.focus(), { once: true });
  back.click();
}
