// Polls the cluster state once a second, and renders every section of the page.

import { fetchJson, TokenError, RequestError } from "./api.js";
import { Charts } from "./charts.js";
import { normalize } from "./cluster.js";
import { closeDialogs, isDialogOpen } from "./dialog.js";
import { $ } from "./dom.js";
import { Events, showAlerts } from "./events.js";
import { showError, showUnreachable, showStatus } from "./header.js";
import { History } from "./history.js";
import { showLoad } from "./load.js";
import { isTokenFormOpen, refreshRole, showTokenForm } from "./login.js";
import { bansPanel } from "./panels/bans.js";
import { bridgesPanel } from "./panels/bridges.js";
import { clientsPanel } from "./panels/clients.js";
import { retainedPanel } from "./panels/retained.js";
import { rulesPanel } from "./panels/rules.js";
import { sessionsPanel } from "./panels/sessions.js";
import { settingsPanel } from "./panels/settings.js";
import { subscriptionsPanel } from "./panels/subscriptions.js";
import { usersPanel } from "./panels/users.js";
import { drawRing } from "./ring.js";
import { highlightShard, showShards } from "./shards.js";
import { Tabs } from "./tabs.js";
import { Trace } from "./trace.js";

const INTERVAL_MS = 1000;
const LIST_EVERY = 5; // polls
const HISTORY_EVERY = 60; // polls

const history = new History();
const charts = new Charts($("charts"), $("when"), $("spans"));
const events = new Events($("events"), $("levels"));
const trace = new Trace();
/** The panels by the name of their tab. Each has a method `refresh`. */
const panels = {
  clients: clientsPanel($("panel-clients"), startTrace),
  sessions: sessionsPanel($("panel-sessions"), startTrace),
  retained: retainedPanel($("panel-retained"), startTrace),
  subscriptions: subscriptionsPanel($("panel-subscriptions"), startTrace),
  bridges: bridgesPanel($("panel-bridges")),
  users: usersPanel($("panel-users")),
  rules: rulesPanel($("panel-rules")),
  bans: bansPanel($("panel-bans")),
  settings: settingsPanel($("panel-settings")),
};
const tabs = new Tabs($("tabs"), name => last && panels[name]?.refresh().catch(failed));
const refreshEvents = singleFlight(() => events.refresh());
const refreshHistory = singleFlight(async () => {
  await history.refresh();
  charts.show(history.samples);
});
const refreshPanel = singleFlight(() => panels[tabs.name]?.refresh());

let last = null; // the latest response and its arrival time
let wakeUp = () => {};

tabs.choose("tab-clients");
document.addEventListener("visibilitychange", () => wakeUp());
document.addEventListener("quorate-change", () => panels[tabs.name]?.refresh("polite").catch(failed));
run();

/** The polling loop. It pauses while the page is hidden or waits for a token. */
async function run() {
  for (let number = 0; ; number++) {
    if (!document.hidden && !isTokenFormOpen()) await round(number).catch(failed);
    await new Promise(done => {
      wakeUp = done;
      if (!document.hidden) setTimeout(done, INTERVAL_MS);
    });
  }
}

async function round(number) {
  const isFullRefresh = !last || number % LIST_EVERY === 0;
  if (isFullRefresh) await refreshRole();
  const response = normalize(await fetchJson("cluster"));
  last = { response, at: Date.now() };
  history.add(response);
  show(response);
  refreshEvents();
  if (!history.live.length || number % HISTORY_EVERY === 0) refreshHistory();
  // A dialog returns the focus to the button that opened it, so do not re-render that button.
  if (isFullRefresh && !isDialogOpen()) refreshPanel();
}

function show(response) {
  const nodes = response.nodes.length;
  $("picture").hidden = false;
  $("picture").className = nodes === 1 ? "single" : "";
  $("picture").classList.toggle("without-shards", !response.shards.length);
  showStatus(response);
  drawRing($("ring"), response, shard => highlightShard($("shards"), shard));
  showShards($("shards"), response);
  showLoad($("load"), $("load-remark"), response, history);
  charts.show(history.samples);
  showAlerts($("alerts"), response);
}

function failed(error) {
  if (error instanceof TokenError) return showTokenForm(() => wakeUp());
  if (error instanceof RequestError) return showUnreachable(last);
  showError(error);
  console.error(error);
}

/** Wraps `refresh` so that calls are skipped while one is in flight, and slow requests cannot pile up. */
function singleFlight(refresh) {
  let isBusy = false;
  return async () => {
    if (isBusy) return;
    isBusy = true;
    try {
      await refresh();
    } catch (error) {
      // The next poll reports an unreachable node.
      if (!(error instanceof RequestError)) failed(error);
    } finally {
      isBusy = false;
    }
  };
}

function startTrace(subject) {
  closeDialogs();
  tabs.choose("tab-trace");
  trace.of(subject);
}
