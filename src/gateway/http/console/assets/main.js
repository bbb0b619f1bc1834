// Starts the console: routing by URL fragment, and the poll of /overview that feeds the health line and the rings.

import { openActivity, startActivity } from "./activity.js";
import { getJson, poll } from "./api.js";
import { keyFromUrl } from "./bytes.js";
import { showCluster } from "./cluster.js";
import { byId } from "./dom.js";
import { showHealth, showPollFailure } from "./health.js";
import { openKeyList } from "./key-list.js";
import { openKey } from "./key-view.js";
import { updateKeyRing } from "./replicas.js";
import { openSerial } from "./serial-keys.js";
import { startShortcuts } from "./shortcuts.js";
import { startTheme } from "./theme.js";
import { startTokenButton } from "./token.js";

function route() {
  const match = /^#keys(?:\/(.+))?$/.exec(location.hash);
  const serial = /^#serial(?:\/(\d|1[0-5])(?:\/(.*))?)?$/.exec(location.hash);
  const current = (match && "keys") || (serial && "serial") || (location.hash === "#activity" ? "activity" : "cluster");
  for (const view of ["cluster", "keys", "serial", "activity"]) {
    byId(view).hidden = view !== current;
    byId(`${view}-tab`).ariaCurrent = view === current ? "page" : null;
  }

  if (match) {
    const key = match[1] ? keyFromUrl(match[1]) : null;
    openKeyList(key);
    openKey(key);
  }
  if (current === "activity") openActivity();
  if (serial) openSerial(Number(serial[1] ?? 0), serial[2] === undefined ? null : keyFromUrl(serial[2]));
}

async function survey() {
  /** @type {Overview | undefined} */
  const overview = await getJson("/overview").catch(showPollFailure);
  if (!overview) return;
  showHealth(overview);
  showCluster(overview);
  updateKeyRing(overview);
}

startTheme();
startShortcuts();
startTokenButton();
addEventListener("hashchange", route);
route();
poll(survey);
startActivity();
