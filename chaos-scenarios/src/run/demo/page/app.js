// Polls the state of the demonstration, shows it, and sends the actions of the buttons.

import { createChart, updateChart } from "./chart.js";
import { Diagram } from "./diagram.js";
import { $, make, number, set, setText } from "./dom.js";

const POLL_INTERVAL_MS = 250;
const REQUEST_TIMEOUT_MS = 10000;
const REFUSAL_SHOWN_MS = 4000;
const COUNTS = ["acknowledged", "delivered", "waiting", "lost", "duplicated"];
/** The path, label and explanation of each node's buttons. */
const NODE_ACTIONS = [
  ["kill", "Kill", "SIGKILL. The disk survives, and Heal restarts the node."],
  ["lose", "Lose", "SIGKILL, and the disk is deleted. The node never returns."],
  ["pause", "Pause", "SIGSTOP, until Heal."],
  ["partition", "Partition", "Blocks the links to the other nodes until Heal. Clients still reach the node."],
];
const FAULTS = {
  killed: "is killed",
  lost: "is lost for good",
  paused: "is paused",
  partitioned: "is partitioned",
};
const ARCHITECTURES = {
  flooding: "acknowledges from one disk, forwards to all",
  routes: "acknowledges from one disk",
  tree: "acknowledges from one disk, forwards in a tree",
  ownership: "acknowledges from two of three disks",
  "single-log": "acknowledges from two disks, with one shard",
};

/** The view of each side, and the last refusal of an action. */
let views = [];
let refusal = { text: "", until: 0 };

const request = (path, method = "GET") =>
  fetch(`api/${path}`, { method, signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) });

async function act(path) {
  const response = await request(path, "POST").catch(() => null);
  const text = response?.ok
    ? ""
    : `Not done: ${(await response?.text())?.trim() ?? "the server did not respond"}.`;
  refusal = { text, until: Date.now() + REFUSAL_SHOWN_MS };
}

function createControls() {
  const button = (path, label, title, name = label) => {
    // Unlike `disabled`, `aria-disabled` lets a button keep the keyboard focus.
    const element = make(
      "button",
      { "data-path": path, "aria-disabled": true, "aria-label": name, title },
      label,
    );
    element.addEventListener("click", () => act(path));
    return element;
  };
  const group = (name, ...buttons) => make("fieldset", {}, make("legend", {}, name), ...buttons);
  const ofNode = node =>
    NODE_ACTIONS.map(([path, label, title]) =>
      button(`${path}/${node}`, label, title, `${label} node ${node}`),
    );
  $("controls").append(
    group(
      "Logger",
      button(
        "logger/off",
        "Stop",
        "Disconnects the logger. Its session collects the readings.",
        "Stop logger",
      ),
      button("logger/on", "Start", "Connects the logger again.", "Start logger"),
    ),
    ...[1, 2, 3].map(node => group(`Node ${node}`, ...ofNode(node))),
    group(
      "All nodes",
      button("heal", "Heal", "Ends every fault, except the loss of a node."),
      button("reset", "Reset", "Starts again with new clusters and counts."),
    ),
  );
}

function createView(side) {
  const { architecture } = side;
  const [diagram, chart, verdict] = [new Diagram(side), createChart(), make("p", {})];
  const counts = COUNTS.map(name => make("div", { class: name }, make("dt", {}, name), make("dd", {})));
  const title = make(
    "div",
    { class: "title" },
    make("h2", {}, architecture),
    make("p", {}, ARCHITECTURES[architecture] ?? ""),
  );
  const parts = [title, diagram.element, make("dl", {}, ...counts), chart, verdict];
  return {
    architecture,
    diagram,
    chart,
    verdict,
    counts,
    element: make("section", { "aria-label": architecture }, ...parts),
  };
}

function show(state) {
  // Another `chaos demo` may have taken over the port.
  if (state.sides.some((side, index) => side.architecture !== views[index]?.architecture)) {
    views = state.sides.map(createView);
    $("sides").replaceChildren(...views.map(view => view.element));
  }
  state.sides.forEach((side, index) => {
    const { diagram, chart, counts, verdict } = views[index];
    diagram.update(side, state);
    updateChart(chart, side, state);
    COUNTS.forEach((name, index) =>
      setText(
        set(counts[index], { "data-zero": side.counts[name] === 0 }).lastChild,
        number(side.counts[name]),
      ),
    );
    const [kind, text] = judge(side, state);
    setText(set(verdict, { class: `verdict ${kind}` }), text);
  });
  setText($("settle"), String(state.settle_s));
  const [kind, headline] = summarize(state);
  showStatus(kind, headline, (Date.now() < refusal.until && refusal.text) || suggest(state), state.actions);
}

function showStatus(kind, headline, hint, actions) {
  set(document.documentElement, { "data-state": kind });
  setText($("headline"), headline);
  setText($("hint"), hint);
  for (const button of $("controls").querySelectorAll("button"))
    set(button, { "aria-disabled": !actions.includes(button.dataset.path) });
}

/** The state of the faults, as a kind and a headline. */
function summarize({ phase, faults, is_logger_off }) {
  if (phase !== "running") return ["starting", "Starting two clusters…"];
  const parts = faults.flatMap((fault, node) => (fault ? [`node ${node + 1} ${FAULTS[fault]}`] : []));
  if (is_logger_off) parts.push("the logger is off");
  if (!parts.length) return ["good", "Two architectures under the same faults"];
  return [
    faults.some(Boolean) ? "bad" : "warn",
    parts.join(", ").replace(/^./, first => first.toUpperCase()),
  ];
}

/** The next step of the demonstration. */
function suggest({ phase, faults, is_logger_off, sides }) {
  if (phase !== "running") return "On each side, three sensors publish readings, and a logger collects them.";
  for (const { architecture, nodes } of sides) {
    const node = nodes.findIndex((node, index) => node.failure && !faults[index]);
    if (node >= 0) return `Heal restarts node ${node + 1} of ${architecture}, which ${nodes[node].failure}.`;
  }
  const stopped = sides.find(side => side.lacks_quorum);
  if (stopped) {
    const remedy =
      faults.filter(fault => fault === "lost").length > 1 ? "Reset starts again" : "Heal restores it";
    return `No quorum: ${stopped.architecture} needs two linked nodes to acknowledge a reading. ${remedy}.`;
  }
  if (faults.some(fault => fault && fault !== "lost"))
    return "Heal ends the fault. Missing readings count as waiting until then.";
  if (is_logger_off && faults.includes("lost"))
    return "Start the logger, and see which readings have survived.";
  if (is_logger_off)
    return `Readings queue up for the logger. Now lose its node, node ${sides[0].clients.at(-1).node + 1}.`;
  if (faults.includes("lost")) return "Its disk is deleted. Reset starts again with new clusters.";
  return "Try it: stop the logger, lose node 2, and start the logger again.";
}

/** The outcome for one side, as a kind and a sentence. */
function judge({ counts, is_settled, lacks_quorum }, { phase, waiting_max }) {
  const { lost, waiting, unacknowledged } = counts;
  const readings = count => `${number(count)} acknowledged ${count === 1 ? "reading is" : "readings are"}`;
  // Each sensor has a few readings in flight even in a healthy cluster.
  const unsent = unacknowledged > 12 ? ` Sensors hold ${number(unacknowledged)} unacknowledged.` : "";
  if (phase !== "running") return ["open", "Starting…"];
  if (lacks_quorum) return ["stopped", `Stopped: no quorum.${unsent}`];
  if (lost) return ["bad", `✕ ${readings(lost)} lost.${unsent}`];
  if (waiting >= waiting_max) return ["open", `The sensors pause while ${readings(waiting)} waiting.`];
  if (is_settled) return ["good", `✓ No acknowledged reading is lost.${unsent}`];
  return ["open", `No loss is known so far.${unsent}`];
}

createControls();
for (;;) {
  const state = await request("state")
    .then(response => response.json())
    .catch(() => null);
  if (state) show(state);
  else
    showStatus(
      "gone",
      "The demonstration does not respond",
      "These figures are out of date. If chaos demo has ended, start it again.",
      [],
    );
  await new Promise(done => setTimeout(done, state ? POLL_INTERVAL_MS : 4 * POLL_INTERVAL_MS));
}
