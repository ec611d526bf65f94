// Polls the cluster state once a second, and renders the header and the selected view.

import { AlertBanners } from "./alerts.js";
import { fetchJson, TokenError, RequestError } from "./api.js";
import { Charts } from "./charts.js";
import { normalize } from "./cluster.js";
import { closeDialogs, isDialogOpen } from "./dialog.js";
import { $ } from "./dom.js";
import { showError, showUnreachable, showStatus } from "./header.js";
import { History } from "./history.js";
import { showLoad } from "./load.js";
import { isReaderOnly, isTokenFormOpen, refreshRole, showTokenForm } from "./login.js";
import { alertsPanel } from "./panels/alerts.js";
import { bansPanel } from "./panels/bans.js";
import { bridgesPanel } from "./panels/bridges.js";
import { clientsPanel } from "./panels/clients.js";
import { devicesPanel } from "./panels/devices.js";
import { Events } from "./panels/events.js";
import { HistoryPanel } from "./panels/history.js";
import { retainedPanel } from "./panels/retained.js";
import { rulesPanel } from "./panels/rules.js";
import { sessionsPanel } from "./panels/sessions.js";
import { settingsPanel } from "./panels/settings.js";
import { shardsPanel } from "./panels/shards.js";
import { subscriptionsPanel } from "./panels/subscriptions.js";
import { topicsPanel } from "./panels/topics.js";
import { Trace } from "./panels/trace.js";
import { usersPanel } from "./panels/users.js";
import { ProblemCounts } from "./problems.js";
import { Tabs } from "./tabs.js";

const INTERVAL_MS = 1000;
const LIST_EVERY = 5; // polls
const VIEWS = {
  Monitor: ["devices", "topics", "history", "alerts", "trace", "events"],
  Broker: ["clients", "sessions", "subscriptions", "retained", "bridges"],
  Cluster: ["nodes", "shards"],
  Administration: ["users", "rules", "bans", "settings"],
};

let last = null; // the latest response and its arrival time
let hasCounted = false; // whether the device problems were counted at least once
let wakeUp = () => {};

const banners = new AlertBanners($("alerts"));
const history = new History();
const charts = new Charts($("charts"), $("when"));
/**
 * The views by name. While a view is selected, its optional `show(response)` renders each cluster state, and
 * its optional `refresh()` fetches its own data, once in `every` polls.
 */
const panels = {
  devices: devicesPanel($("panel-devices"), startTrace),
  topics: topicsPanel($("panel-topics"), startTrace),
  history: new HistoryPanel($("panel-history")),
  alerts: alertsPanel($("panel-alerts")),
  trace: new Trace($("panel-trace")),
  events: new Events($("panel-events"), startTrace),
  nodes: { show: showNodes },
  shards: shardsPanel($("panel-shards")),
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
const tabs = new Tabs($("tabs"), VIEWS, () => {
  if (!last) return;
  panels[tabs.name].show?.(last.response);
  panels[tabs.name].refresh?.().catch(failed);
});
const problemCounts = new ProblemCounts($("problems"), {
  showProblems: () => showList("devices", "Problems"),
  showUnusedUsers: () => showList("users", "No known login"),
});
const countProblems = singleFlight(async () => {
  const problems = await problemCounts.refresh();
  // The page starts with the problems, unless the user has already searched or chosen a state.
  if (problems && !hasCounted && !Object.keys(panels.devices.query).length) panels.devices.choose("Problems");
  hasCounted = true;
});
// Events and the plots' samples are also collected while another view is selected.
const collectEvents = singleFlight(() => panels.events.collect());
const sampleTopic = singleFlight(() => panels.topics.sample());
const refreshHistory = singleFlight(async () => {
  await history.refresh();
  charts.show(history.samples);
});
const refreshPanel = singleFlight(() => panels[tabs.name].refresh?.());

document.addEventListener("visibilitychange", () => wakeUp());
document.addEventListener("quorate-change", () => panels[tabs.name].refresh?.("polite").catch(failed));
document.addEventListener("quorate-change", countProblems);
run();

/** The polling loop. It pauses while the page is hidden or has no token. */
async function run() {
  for (let number = 0; ; number++) {
    if (!document.hidden && !isTokenFormOpen() && !isReaderOnly()) await round(number).catch(failed);
    await new Promise(done => {
      wakeUp = done;
      if (!document.hidden) setTimeout(done, INTERVAL_MS);
    });
  }
}

async function round(number) {
  const isFirst = !last;
  if (isFirst || number % LIST_EVERY === 0) await refreshRole();
  const response = normalize(await fetchJson("cluster"));
  last = { response, at: Date.now() };
  history.add(response);
  show(response);
  collectEvents();
  sampleTopic();
  if (isFirst || number % LIST_EVERY === 0) {
    countProblems();
    refreshHistory();
  }
  const isDue = isFirst || number % (panels[tabs.name].every ?? LIST_EVERY) === 0;
  // A dialog returns the focus to the button that opened it, so do not re-render that button.
  if (isDue && !isDialogOpen()) refreshPanel();
}

function show(response) {
  $("picture").hidden = false;
  tabs.setAvailable("shards", response.shards.length > 0);
  showStatus(response);
  banners.show(response);
  panels[tabs.name].show?.(response);
}

function showNodes(response) {
  showLoad($("load"), $("load-remark"), response, history);
  charts.show(history.samples);
}

function failed(error) {
  if (error instanceof TokenError) return showTokenForm(loggedIn);
  if (error instanceof RequestError) return showUnreachable(last);
  showError(error);
  console.error(error);
}

function loggedIn() {
  if (isReaderOnly()) for (const name of Object.keys(panels)) tabs.setAvailable(name, name === "history");
  // Another login may read other topics.
  if (tabs.name === "history") panels.history.refresh("login");
  wakeUp();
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

function showList(view, choice) {
  tabs.choose(view);
  panels[view].choose(choice);
}

function startTrace(subject) {
  closeDialogs();
  tabs.choose("trace");
  panels.trace.of(subject);
}
