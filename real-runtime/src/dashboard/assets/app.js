// Polls the cluster state once a second, and renders every section of the page.

import { fetchJson, TokenError, RequestError } from "./api.js";
import { Charts } from "./charts.js";
import { normalize } from "./cluster.js";
import { $ } from "./dom.js";
import { Events, showAlerts } from "./events.js";
import { showError, showUnreachable, showStatus } from "./header.js";
import { History } from "./history.js";
import { Listing } from "./listing.js";
import { lists } from "./lists.js";
import { showLoad } from "./load.js";
import { drawRing } from "./ring.js";
import { highlightShard, showShards } from "./shards.js";
import { Tabs } from "./tabs.js";
import { showTokenForm, isTokenFormOpen } from "./token.js";
import { Trace } from "./trace.js";

const INTERVAL_MS = 1000;
const LIST_EVERY = 5; // polls

const history = new History();
const charts = new Charts($("charts"), $("when"));
const events = new Events($("events"), $("levels"));
const trace = new Trace();
const listings = {};
for (const [name, list] of Object.entries(lists(startTrace)))
  listings[name] = new Listing($(`panel-${name}`), list);
const tabs = new Tabs($("tabs"), name => last && listings[name]?.refresh().catch(failed));
const refreshEvents = singleFlight(() => events.refresh());
const refreshList = singleFlight(() => listings[tabs.name]?.refresh());

let last = null; // the latest response and its arrival time
let wakeUp = () => {};

tabs.choose("tab-clients");
document.addEventListener("visibilitychange", () => wakeUp());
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
  const response = normalize(await fetchJson("cluster"));
  const isFirst = !last;
  last = { response, at: Date.now() };
  history.add(response);
  show(response);
  refreshEvents();
  if (isFirst || number % LIST_EVERY === 0) refreshList();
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
  if (error instanceof TokenError) return showTokenForm(error.message, () => wakeUp());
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
  tabs.choose("tab-trace");
  trace.of(subject);
}
