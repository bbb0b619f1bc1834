// The bearer token. It is kept for the life of the tab and sent only in the Authorization header.

import { field, input, openForm } from "./dialog.js";
import { byId, html } from "./dom.js";

const STORAGE_KEY = "henge-token";

export const token = () => sessionStorage.getItem(STORAGE_KEY) ?? "";

/** @returns {Record<string, string>} */
export const authorization = () => (token() ? { Authorization: `Bearer ${token()}` } : {});

/** @param {string} reason @param {boolean} required */
function ask(reason, required) {
  const secret = input({ type: "password", required, pattern: "\\s*[!-~]+\\s*", title: "Printable ASCII without spaces" });
  const action = () => {
    sessionStorage.setItem(STORAGE_KEY, secret.value.trim());
    byId("token").hidden = !token();
  };
  const body = [html("p", {}, reason), field("Token", secret)];
  return openForm({ title: "Access token", body, submit: "Continue", required, action });
}

/** @type {Promise<unknown> | null} */
let asking = null;

/** Asks for a token after a 401. Concurrent requests share one dialog. */
export function requireToken() {
  const reason = token() ? "The token was not accepted. It may have been revoked." : "This peer requires a token.";
  return (asking ??= ask(reason, true).finally(() => (asking = null)));
}

export async function changeToken() {
  // Reloading also drops whatever the previous token was allowed to see.
  if (await ask("Enter another token, or none to sign out.", false)) location.reload();
}

export function startTokenButton() {
  byId("token").hidden = !token();
  byId("token").addEventListener("click", changeToken);
}
