// ---- Helpers ----
// Text from the run reaches the document only through `textContent` and text nodes.
// The root element's `data-state` is "drawn", or "broken: ..." after an error.
const $ = id => document.getElementById(id), root = document.documentElement;
addEventListener("error", event => { $("title").textContent = root.dataset.state = "broken: " + event.message; });

const clamp = (x, low, high) => Math.max(low, Math.min(high, x));
const clip = (text, length) => text.length > length ? text.slice(0, length) + "…" : text;
const seconds = (us, digits = 6) => (us / 1e6).toFixed(digits) + " s";
const duration = us => us >= 1e6 ? +(us / 1e6).toFixed(2) + " s" : us >= 1e3 ? +(us / 1e3).toPrecision(3) + " ms" : Math.round(us) + " µs";
const count = (n, noun) => `${n.toLocaleString("en")} ${noun}${n === 1 ? "" : "s"}`;
const html = (tag, text = "", properties = {}) => Object.assign(document.createElement(tag), { textContent: text }, properties);
function svg(parent, name, attributes, text) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const key in attributes) element.setAttribute(key, attributes[key]);
  if (text !== undefined) element.textContent = text;
  return parent.appendChild(element);
}
// The length of the prefix of `list` for which `isBefore` holds.
function partitionPoint(list, isBefore) {
  let low = 0, high = list.length;
  while (low < high) { const middle = (low + high) >> 1; if (isBefore(list[middle])) low = middle + 1; else high = middle; }
  return low;
}

// ---- The run ----
// Arrows, marks, state changes and the starts of spans become events. An event lasts from `from` to
// `until`, and is listed at the time `at`. `step` is its number in the report.
const run = JSON.parse($("data").textContent), { lanes, causes } = run;
const { explanation = [], guilty_arrows = [], states = [], notes = [] } = run.annotations ?? {};
const runLength = Math.max(run.until_us - run.from_us, 1);
const isNode = lane => lanes[lane].kind === "node";
// A client's name may be followed by a subtitle: "c0 publisher", but not "client 0".
const laneTitles = lanes.map(({ name, kind }) => {
  const [first, ...rest] = name.split(" ");
  return kind === "client" && first !== "client" ? [first, rest.join(" ")] : [name, ""];
});
const medianLatency = (() => {
  const latencies = run.arrows.filter(a => a.arrived_us !== null).map(a => a.arrived_us - a.sent_us).sort((a, b) => a - b);
  return Math.max(latencies[latencies.length >> 1] ?? 1000, 10);
})();

const spans = run.spans.map(span => ({ ...span, from: span.from_us, until: span.until_us }));
const newMark = (kind, lanes, at, label, detail = "", cause = null) => ({ kind, lanes, at, from: at, until: at, label, detail, cause });
const marks = run.marks.map(m => newMark(m.kind, [m.lane], m.at_us, m.label, m.detail, m.cause));
const arrows = run.arrows.map(({ from, to, sent_us, arrived_us, label, detail, cause }) => {
  // A step may be the handling of a message, which follows its arrival.
  const stepAt = causes[cause]?.at_us, atArrival = arrived_us !== null && stepAt >= arrived_us && stepAt > sent_us;
  const times = { at: atArrival ? stepAt : sent_us, from: sent_us, until: atArrival ? stepAt : arrived_us ?? sent_us };
  const delayMs = Math.floor((times.until - sent_us) / 1000);
  if (atArrival && delayMs * 1000 > 50 * medianLatency) label = `after ${duration(delayMs * 1000)}: ${label}`;
  return { kind: "arrow", lanes: [from, to], ...times, atArrival, lost: arrived_us === null, label, detail, cause };
});
for (const index of guilty_arrows) {
  const arrow = arrows[index];
  arrow.guilty = true;
  if (!isNode(arrow.lanes[1]) && !arrow.lost) Object.assign(arrow, { atArrival: true, at: arrow.until });
}

function commonPrefixLength(texts) {
  let length = 0;
  while (length < texts[0].length && texts.every(text => text[length] === texts[0][length])) length++;
  return length;
}
// The start of the outermost list element of `text` that contains `position`.
function elementStart(text, position) {
  let start = 0, depth = 0;
  for (let i = 0; i < position; i++) {
    if ("([{".includes(text[i])) depth++; else if (")]}".includes(text[i])) depth--; else if (text[i] === "," && depth <= 1) start = i + 1;
  }
  return start;
}
// For example "term 1 → 2". Long values start at the list element in which they differ.
function describeChange(name, before, after) {
  if (before === undefined || after === null) return `${name} ${clip(after ?? "removed", 40)}`;
  const start = Math.max(before.length, after.length) > 24 ? elementStart(before, commonPrefixLength([before, after])) : 0;
  const part = value => (start ? "…" : "") + clip(value.slice(start).trimStart(), 40);
  return `${name} ${part(before)} → ${part(after)}`;
}

// The complete state of each lane after each of its changes.
const snapshots = lanes.map(() => []);
for (const { lane, at_us, fields } of states) {
  const values = new Map(snapshots[lane].at(-1)?.values);
  const summary = fields.map(([name, value]) => describeChange(name, values.get(name), value)).join("; ");
  for (const [name, value] of fields) if (value === null) values.delete(name); else values.set(name, value);
  snapshots[lane].push({ at: at_us, values, summary });
  const lines = fields.map(([name, value]) => `${name} = ${value ?? "(removed)"}`);
  marks.push(newMark("state", [lane], at_us, summary, lines.join("\n")));
}
const stateAt = (lane, at) => snapshots[lane][partitionPoint(snapshots[lane], s => s.at <= at) - 1]?.values ?? new Map();
const changesAt = (lane, at) => (snapshots[lane] ?? []).filter(s => s.at === at).map(s => s.summary).join("; ");

// A span that starts without a mark gets one.
const marked = new Set(marks.map(m => `${m.kind} ${m.at}`));
const startLabel = ({ kind, label, detail }) => kind === "fault" && detail || (kind === "down" && detail ? `${label} (${detail})` : label);
const spanStarts = spans.filter(s => s.kind !== "role" && !marked.has(`${s.kind} ${s.from}`))
  .map(s => ({ ...newMark(s.kind, s.lanes.slice(0, 1), s.from, startLabel(s), s.detail), span: s }));
const events = [...spanStarts, ...marks, ...arrows];

// Each cause numbers one event. A cause without one gets a mark on the first lane that it names.
causes.forEach(({ at_us, text }, index) => {
  let event = events.find(e => e.cause === index && e.at === at_us && e.kind !== "violation")
    ?? spanStarts.find(e => e.cause === null && e.at === at_us && text.includes(e.span.label));
  if (!event) {
    const positions = laneTitles.map(([title]) => ` ${text} `.indexOf(` ${title} `));
    const named = [...lanes.keys()].filter(lane => positions[lane] >= 0).sort((a, b) => positions[a] - positions[b]);
    events.push(event = newMark("event", named.slice(0, 1), at_us, text));
  }
  Object.assign(event, { cause: index, step: index + 1, sentence: text });
});

// A violation that a guilty arrow shows shares the row of that arrow.
const violations = events.filter(e => e.kind === "violation").map(violation => {
  const shows = a => a.guilty && a.at === violation.at && a.lanes[a.atArrival ? 1 : 0] === violation.lanes[0];
  const event = arrows.findLast(shows) ?? violation;
  if (event !== violation) events.splice(events.indexOf(violation), 1);
  return Object.assign(event, { violation });
});

// Simultaneous events: the steps keep their order, and a violation comes last.
const tieOrder = e => e.kind === "violation" ? 2 : e.kind === "state" ? 0 : 1;
events.sort((a, b) => a.at - b.at || tieOrder(a) - tieOrder(b));
const stepsInOrder = events.filter(e => e.step).sort((a, b) => a.at - b.at || a.step - b.step);
events.forEach((e, i) => { if (e.step) events[i] = stepsInOrder.shift(); });
events.forEach((e, index) => { e.index = index; });

// The importance of an event decides whether it is a key event when space is short. Zero means never.
const KIND_COUNT_MAX = 8; // events outside the report are key events only if their kind is this rare
const kindCounts = new Map();
for (const { kind } of events) kindCounts.set(kind, (kindCounts.get(kind) ?? 0) + 1);
function importance(e) {
  if (e.violation) return 9;
  if (e.kind === "diverged") return 8;
  if (e.guilty) return 6;
  if (e.step) return { fault: 7, loss: 7, "disk-error": 6, leader: 5, down: 5 }[e.kind] ?? 4;
  if (e.cause !== null) return 1;
  const isAftermath = e.at > Math.max(violations[0]?.at ?? Infinity, causes.at(-1)?.at_us ?? 0);
  if (kindCounts.get(e.kind) > KIND_COUNT_MAX || isAftermath) return 0;
  // A fault that brings its node down at once says so itself.
  if (e.kind === "down" && events.some(other => other.kind === "fault" && other.at === e.at && other.lanes[0] === e.lanes[0])) return 0;
  return { fault: 3, loss: 3, "disk-error": 3, down: 3, leader: 1, disk: 1 }[e.kind] ?? 0;
}
for (const e of events) e.importance = importance(e);
// Among equally important events, the later ones are closer to the violation.
const byImportance = events.filter(e => e.importance).sort((a, b) => b.importance - a.importance || b.index - a.index);

// Leaders have their own colour. The other roles are coloured in the order of their total duration.
const roleStyles = (() => {
  const elections = new Set(marks.filter(m => m.kind === "leader").map(m => `${m.lanes[0]} ${m.at}`));
  const leading = new Set(spans.filter(s => s.kind === "role" && s.until > s.from && elections.has(`${s.lanes[0]} ${s.from}`)).map(s => s.label));
  const totals = new Map(), isLeader = role => role === "leader" || leading.has(role);
  for (const s of spans) if (s.kind === "role") totals.set(s.label, (totals.get(s.label) ?? 0) + s.until - s.from);
  const others = [...totals.keys()].filter(role => !isLeader(role)).sort((a, b) => totals.get(b) - totals.get(a));
  return new Map([...totals.keys()].map(role => [role, isLeader(role) ? "band-leader" : "band-role-" + others.indexOf(role) % 4]));
})();

// ---- The view ----
const view = {
  mode: "key", // "key" and "all" give each event a row; "scale" is linear in time
  rows: [], // the events through which the selection steps
  expanded: new Set(), // the events that the user has added to the key events
  selected: null,
  from: run.from_us, until: run.from_us + runLength, // the times that "scale" shows
  matches: new Set(),
  // Among many lanes, those without key events are narrow.
  wideLanes: lanes.map((_, lane) => lanes.length <= 7 || byImportance.some(e => e.importance > 1 && e.lanes.includes(lane))),
};
