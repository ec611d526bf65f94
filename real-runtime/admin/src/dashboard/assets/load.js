// The load table: each node's load, compared with an even share.

import { make, setText } from "./dom.js";
import { dashboardUrl } from "./members.js";
import { bytes, count, duration, percent, rate, since } from "./numbers.js";

// `tolerance` is the excess over an even share that is too small to highlight. `full` is the value
// of a full bar; without `full`, bars are relative to the busiest node.
const MEASURES = [
  {
    name: "Messages",
    title: "received and sent, over the last 5 s",
    show: rate,
    tolerance: 100,
    read: (node, load) => load.messages,
  },
  { name: "Connections", show: count, tolerance: 20, read: node => node.report?.connections },
  { name: "Shards led", needsShards: true, show: count, tolerance: 1, read: (node, _, led) => led },
  {
    name: "CPU",
    title: "100 %, a full bar, is one core",
    full: 1,
    show: percent,
    tolerance: 0.1,
    read: (node, load) => load.cpu,
  },
];
const FACTS = [
  { name: "Memory", read: report => bytes(report.memory_bytes) },
  { name: "Disk free", read: report => bytes(report.disk_free_bytes) },
  { name: "Uptime", read: report => duration(report.uptime_s) },
  { name: "Version", read: report => report.commit ?? report.version },
];
const UNEVEN = 1.5; // times the even share
const isUneven = (value, share, { tolerance }) => share > 0 && value > share * UNEVEN && value - share > tolerance;

/** Renders the nodes of `response` into `table`, and names an overloaded node in `remark`. */
export function showLoad(table, remark, response, history) {
  const { nodes, shards } = response;
  const measures = MEASURES.filter(measure => shards.length || !measure.needsShards);
  const led = node => shards.filter(shard => shard.leader === node.node).length;
  const rows = nodes.map(node => ({
    node,
    down: !node.isUp,
    url: node.isUp && node.node !== response.asked && dashboardUrl(node, location),
    values: measures.map(measure => measure.read(node, history.load(node.node), led(node))),
  }));
  const shares = measures.map((_, i) => evenShares(rows, i));
  const shape = rows.map(row => `${row.node.node}${row.down}${row.url}${measures.length}`).join();
  if (table.dataset.shape !== shape) {
    table.dataset.shape = shape;
    table.replaceChildren(head(measures), make("tbody", {}, ...rows.map(emptyRow)));
  }
  rows.forEach((row, i) => fillRow(table.tBodies[0].rows[i], row, rows, shares, measures, response.time_ms));
  setText(remark, describeImbalance(rows, shares));
}

function head(measures) {
  const names = measures.map(({ name, title }) => make("th", { scope: "col", title }, name));
  const facts = FACTS.map(({ name }) => make("th", { scope: "col", class: "number" }, name));
  return make("thead", make("tr", make("th", { scope: "col" }, "Node"), ...names, ...facts));
}

function emptyRow({ down, url, values }) {
  const name = make("th", { scope: "row" }, make("a", { href: url, title: url }), make("small"));
  const width = values.length + FACTS.length;
  if (down) return make("tr", name, make("td", { colspan: width }, make("span", { class: "down" })));
  const bar = () => make("i", { class: "bar" }, make("i", { class: "part" }), make("i", { class: "even" }));
  const measures = values.map(() => make("td", { class: "measure" }, make("span"), bar()));
  return make("tr", name, ...measures, ...FACTS.map(() => make("td", { class: "number" })));
}

function fillRow(tr, { node, down, values }, rows, shares, measures, now) {
  setText(tr.cells[0].firstChild, `node ${node.node}`);
  setText(tr.cells[0].lastChild, node.standing === "serves" || down ? "" : node.standing);
  if (down) {
    const text = node.since ? `down since ${since(node.since)}, for ${duration((now - node.since) / 1000)}` : "down";
    return setText(tr.cells[1].firstChild, text);
  }
  measures.forEach((measure, i) => {
    const [text, bar] = tr.cells[i + 1].children;
    const [part, even] = bar.children;
    const share = shares[i].get(node.node) ?? 0;
    const highest = Math.max(...rows.map(row => row.values[i] || 0), ...shares[i].values());
    const most = measure.full ?? (highest * 1.02 || 1);
    setText(text, measure.show(values[i]));
    part.style.width = `${Math.min((values[i] || 0) / most, 1) * 100}%`;
    even.style.left = `${Math.min(share / most, 1) * 100}%`;
    even.hidden = rows.length < 2 || !share;
    bar.classList.toggle("over", rows.length > 1 && isUneven(values[i], share, measure));
  });
  FACTS.forEach(({ read }, i) => setText(tr.cells[measures.length + 1 + i], read(node.report ?? {})));
}

/** Each serving node's share of measure `i` if the load were proportional to the weights. */
function evenShares(rows, i) {
  const serving = rows.filter(({ node, down }) => !down && node.standing === "serves");
  const total = rows.reduce((sum, row) => sum + (row.values[i] || 0), 0);
  const weights = serving.reduce((sum, { node }) => sum + node.weight, 0);
  return new Map(serving.map(({ node }) => [node.node, (total * node.weight) / weights]));
}

/** Describes the node with the highest message rate relative to its weight, if the load is uneven. */
function describeImbalance(rows, [shares]) {
  if (rows.length < 2) return "";
  const total = rows.reduce((sum, { values: [messages] }) => sum + (messages || 0), 0);
  const parts = rows.map(({ node: { node }, values: [messages] }) => ({
    node,
    messages,
    share: shares.get(node) ?? Infinity,
  }));
  const top = parts.reduce((a, b) => (b.messages / b.share > a.messages / a.share ? b : a));
  if (!isUneven(top.messages, top.share, MEASURES[0])) return "The marks show an even share.";
  const times = (top.messages / top.share).toFixed(1);
  return `Node ${top.node} handles ${percent(top.messages / total)} of all messages, ${times} times an even share.`;
}
