// Modal forms. The browser's dialog element traps the focus and restores it afterwards.

import { html, messageOf, toast } from "./dom.js";

/**
 * @typedef {object} Form
 * @property {string} title
 * @property {import("./dom.js").Child[]} body
 * @property {string} submit The label of the submit button.
 * @property {string} [tone] Its CSS class.
 * @property {boolean} [required] Leaves out the cancel button.
 * @property {(signal: AbortSignal) => unknown} [action] The form stays open if it throws or returns false. Closing aborts `signal`.
 */

/**
 * Shows a form until it is closed, and returns whether its action has succeeded. That may be after Cancel, which cannot take back
 * a request.
 * @param {Form} options @returns {Promise<boolean>}
 */
export function openForm({ title, body, submit, tone = "primary", required = false, action }) {
  const error = html("p", { class: "notice bad", role: "alert" });
  const cancel = html("button", { type: "button", hidden: required }, "Cancel");
  const accept = html("button", { class: tone }, submit);
  const form = html("form", {}, html("h2", {}, title), ...body, error, html("div", { class: "actions" }, cancel, accept));
  const dialog = html("dialog", { "aria-label": title }, form);
  const closed = new AbortController();

  cancel.addEventListener("click", () => dialog.close());
  // One stray Escape must not discard what was typed. Browsers close the dialog on the second.
  let isEdited = false;
  form.addEventListener("input", () => (isEdited = true));
  dialog.addEventListener("cancel", (event) => (isEdited || required) && event.preventDefault());
  form.addEventListener("keydown", (event) => event.key === "Enter" && (event.ctrlKey || event.metaKey) && form.requestSubmit());

  async function run() {
    try {
      return (await action?.(closed.signal)) !== false;
    } catch (failure) {
      if (dialog.open) error.textContent = messageOf(failure);
      else if (failure !== closed.signal.reason) toast(messageOf(failure), "bad");
      return false;
    }
  }
  let succeeded = Promise.resolve(false);
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    if (accept.ariaBusy) return;
    accept.ariaBusy = "true";
    error.textContent = "";
    succeeded = run();
    if (await succeeded) dialog.close();
    accept.ariaBusy = null;
  });

  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => {
      closed.abort();
      dialog.remove();
      resolve(succeeded);
    });
  });
}

/** Asks before a step that loses something. @param {string} title @param {string[]} consequences @param {string} submit */
export const confirm = (title, consequences, submit) =>
  openForm({ title, body: consequences.map((text) => html("p", { class: "data" }, text)), submit, tone: "danger" });

/** @param {string} label @param {HTMLElement} control */
export const field = (label, control) => html("label", {}, html("span", {}, label), control);

/** An input for identifiers, which phones must not correct. @param {import("./dom.js").Attributes} attributes */
export const input = (attributes) =>
  html("input", { autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...attributes });
