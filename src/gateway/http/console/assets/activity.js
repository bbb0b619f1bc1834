// The activity view. Requests for /activity keep the peers sampling, so they are sent only while someone can see the result.

import { showBusiest, showLargest, showSlow } from "./activity-tables.js";
import { Problem, getJson, poll } from "./api.js";
import { button, byId, fill, html, messageOf, patch } from "./dom.js";
import { short, size } from "./format.js";
import { changeToken } from "./token.js";

/** Rates over a shorter time are mostly noise. */
const SECONDS_MIN = 0.5;

const [view, figures, failure] = ["activity", "activity-figures", "activity-failure"].map(byId);
const orderButtons = [...byId("activity-order").querySelectorAll("button")];

/** @type {keyof Load} */
let order = "requests_per_second";
/** @type {Activity | null} */
let newest = null;
/** Asking again with the same token would only be refused again. */
let isRefused = false;
/** Set while a request is under way, so that responses cannot overtake each other. */
let isWaiting = false;

/** Called when the user comes to this view. Figures from an earlier visit are not shown as current. */
export function openActivity() {
  isRefused = false;
  figures.hidden = true;
  fill(failure, html("p", { class: "card dim" }, "Loading…"));
  refresh();
}

async function refresh() {
  if (view.hidden || document.hidden || isRefused || isWaiting) return;
  isWaiting = true;
  newest = await getJson("/activity").catch(showFailure);
  isWaiting = false;
  show();
}

function show() {
  if (!newest) return;
  fill(failure);
  figures.hidden = false;
  figures.classList.remove("outdated");

  const hasBegun = newest.seconds >= SECONDS_MIN;
  patch(byId("activity-summary"), hasBegun ? summary(newest) : [html("b", {}, "Sampling has just begun.")]);
  patch(byId("activity-missing"), newest.peers.filter((peer) => peer.error !== null).map(missing));
  showBusiest(newest, order, hasBegun);
  showLargest(newest);
  showSlow(newest);
}

/** @param {Activity} activity */
const summary = (activity) => [
  html("b", {}, `${short(activity.requests_per_second)} requests/s`),
  html("b", {}, `${size(activity.bytes_per_second)}/s`),
  html("span", { class: "dim" }, `Estimated from samples of the last ${Math.round(activity.seconds)} s`),
];

/** @param {Activity["peers"][number]} peer */
const missing = ({ name, error }) =>
  html("li", { class: "notice warn" }, `The clients of ${name} are missing from these figures: ${error}`);

/** @param {unknown} error */
function showFailure(error) {
  isRefused = error instanceof Problem && error.status === 403;
  if (!isRefused) {
    figures.classList.add("outdated");
    patch(failure, [html("p", { class: "notice bad" }, messageOf(error))]);
    return null;
  }

  figures.hidden = true;
  const refusal = html(
    "section",
    { class: "card" },
    html("h2", {}, "This view needs an admin token"),
    html("p", { class: "dim" }, "It names the keys, tokens and addresses of all clients, which your token may not see."),
    button("Enter another token", changeToken, { class: "primary" }),
  );
  fill(failure, refusal);
  return null;
}

export function startActivity() {
  for (const pressed of orderButtons) {
    pressed.addEventListener("click", () => {
      order = /** @type {keyof Load} */ (pressed.value);
      for (const other of orderButtons) other.ariaPressed = String(other === pressed);
      show();
    });
  }
  poll(refresh);
}
