// Asks for the state of the cluster once a second, and has each part of the page show it.

import { ask, NeedsToken, NoAnswer } from "./api.js";
import { Charts } from "./charts.js";
import { understood } from "./cluster.js";
import { $ } from "./dom.js";
import { Events, showAlerts } from "./events.js";
import { showFault, showNoAnswer, showStatus } from "./header.js";
import { History } from "./history.js";
import { Listing } from "./listing.js";
import { lists } from "./lists.js";
import { showLoad } from "./load.js";
import { drawRing } from "./ring.js";
import { pointOut, showShards } from "./shards.js";
import { Tabs } from "./tabs.js";
import { askForToken, isAsking } from "./token.js";
import { Trace } from "./trace.js";

const EVERY_MS = 1000;
const LIST_EVERY = 5; // rounds
const LARGE = 8; // nodes: their table is as high as the ring

const history = new History();
const charts = new Charts($("charts"), $("when"));
const events = new Events($("events"), $("levels"));
const trace = new Trace();
const listings = {};
for (const [name, list] of Object.entries(lists(startTrace)))
  listings[name] = new Listing($(`panel-${name}`), list);
const tabs = new Tabs($("tabs"), name => last && listings[name]?.refresh().catch(failed));
const refreshEvents = oneByOne(() => events.refresh());
const refreshList = oneByOne(() => listings[tabs.name]?.refresh());

let last = null; // the last answer, and when it came
let wakeUp = () => {};

tabs.choose("tab-clients");
document.addEventListener("visibilitychange", () => wakeUp());
run();

/** A hidden page, or one without a token, asks nothing. */
async function run() {
  for (let number = 0; ; number++) {
    if (!document.hidden && !isAsking()) await round(number).catch(failed);
    await new Promise(done => {
      wakeUp = done;
      if (!document.hidden) setTimeout(done, EVERY_MS);
    });
  }
}

async function round(number) {
  const answer = understood(await ask("cluster"));
  const isFirst = !last;
  last = { answer, at: Date.now() };
  history.add(answer);
  show(answer);
  refreshEvents();
  if (isFirst || number % LIST_EVERY === 0) refreshList();
}

function show(answer) {
  const nodes = answer.nodes.length;
  $("picture").hidden = false;
  $("picture").className = nodes >= LARGE ? "large" : nodes === 1 ? "single" : "";
  $("picture").classList.toggle("without-shards", !answer.shards.length);
  showStatus(answer);
  drawRing($("ring"), answer, shard => pointOut($("shards"), shard));
  showShards($("shards"), answer);
  showLoad($("load"), $("load-remark"), answer, history);
  charts.show(history.moments);
  showAlerts($("alerts"), answer);
}

function failed(error) {
  if (error instanceof NeedsToken) return askForToken(error.message, () => wakeUp());
  if (error instanceof NoAnswer) return showNoAnswer(last);
  showFault(error);
  console.error(error);
}

/** Does something again only after it has ended: one slow answer must not become many. */
function oneByOne(refresh) {
  let isBusy = false;
  return async () => {
    if (isBusy) return;
    isBusy = true;
    try {
      await refresh();
    } catch (error) {
      // The next round tells whether the node answers at all.
      if (!(error instanceof NoAnswer)) failed(error);
    } finally {
      isBusy = false;
    }
  };
}

function startTrace(subject) {
  tabs.choose("tab-trace");
  trace.of(subject);
}
