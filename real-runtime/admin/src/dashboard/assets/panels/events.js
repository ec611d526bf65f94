// The nodes' recent log events, with the client and the cause first.

import { fetchJson } from "../api.js";
import { isDialogOpen } from "../dialog.js";
import { make, setText, untrusted } from "../dom.js";
import { moment, plural, time, withLocalTimes } from "../numbers.js";
import { badge, headerCell, isInUse, link, scrollable, setRows, tableRow, WRAP } from "../tables.js";
import { choice, matches, searchField } from "../toolbar.js";
import { showDevice } from "./device.js";

const EVENTS_MAX = 2000;
const SHOWN = 200;
const STYLES = ["soft", "caution", "error"]; // by severity
/** The labels of events that are routine for the node, and so logged as `info`, but a problem for a device. */
const INCIDENTS = { client_refused: "refused", client_denied: "denied", client_cut_off: "cut off" };
/** A field of a log line. A quoted value is consumed whole, so that a client's text cannot forge a field. */
const FIELD = / (\w+)=(?:"((?:[^"\\]|\\.)*)(?:"|\\?$)|(.*?)(?= \w+=|$))/g;
const ESCAPES = { n: "\n", r: "\r", t: "\t", 0: "\0" };

/** `trace({ client })` starts a trace. */
export class Events {
  constructor(panel, trace) {
    Object.assign(this, { panel, search: "", severity: 0, hasChanged: true });
    this.events = []; // newest first
    this.after = {}; // the last sequence number received from each node
    this.columns = [
      { name: "Time", cell: ({ time_ms }) => make("time", { title: moment(time_ms) }, time(time_ms)) },
      { name: "Level", cell: event => badge(STYLES[severity(event)], INCIDENTS[event.event] ?? event.level) },
      { name: "Client", cell: ({ client }) => (client ? link(client, () => showDevice(client, trace)) : "") },
      { name: "Event", attributes: WRAP, cell: ({ cause, rest }) => make("span", cause, " ", make("small", rest)) },
      { name: "Node", priority: 2, cell: event => `${event.node}` },
    ];
    this.body = make("tbody");
    this.note = make("output", { "aria-live": "off" });
    const setter = name => value => Object.assign(this, { [name]: value }).render();
    const levels = choice("Level", { All: 0, Problems: 1, Errors: 2 }, setter("severity"));
    const head = make("thead", make("tr", ...this.columns.map(headerCell)));
    panel.append(
      make("div", { class: "tools" }, searchField("Search events", setter("search")), levels, this.note),
      scrollable("Events, newest first", { class: "events stacked" }, head, this.body),
    );
  }

  /** Fetches the events since the last call. */
  async collect() {
    const after = Object.entries(this.after).map(([node, seq]) => `${node}:${seq}`);
    const response = await fetchJson("events", { after: after.join() });
    // A restarted node may have lower sequence numbers, so its cursor is reset.
    const restarted = Object.keys(this.after).filter(node => response.last?.[node] < this.after[node]);
    this.after = { ...this.after, ...response.last };
    for (const node of restarted) delete this.after[node];
    if (!response.events?.length) return;
    const known = new Set(this.events.map(key));
    this.events = [...response.events.filter(event => !known.has(key(event))), ...this.events]
      .sort((a, b) => b.time_ms - a.time_ms || b.seq - a.seq)
      .slice(0, EVENTS_MAX);
    this.hasChanged = true;
    this.show();
  }

  show() {
    if (this.hasChanged && !this.panel.hidden && !isInUse(this.body) && !isDialogOpen()) this.render();
  }

  render() {
    this.hasChanged = false;
    const isWanted = event => severity(event) >= this.severity && matches(`${event.event} ${unescaped(event.text)}`, this.search);
    const found = this.events.filter(isWanted);
    const row = event => (event.row ??= tableRow(this.columns, { ...event, ...split(event) }));
    setRows(this.body, found.slice(0, SHOWN).map(row));
    setText(this.note, `${plural(found.length, "event")}${found.length > SHOWN ? `, showing the last ${SHOWN}` : ""}`);
  }
}

const severity = ({ level, event }) => (level === "error" ? 2 : level === "warn" || INCIDENTS[event] ? 1 : 0);

/** Splits a log line into the client identifier, the cause, and the other fields. */
function split({ event, text }) {
  const fields = [...text.matchAll(FIELD)];
  const [client, why] = ["client", "why"].map(name => fields.find(field => field[1] === name));
  const value = field => field && (field[3] ?? unescaped(field[2]));
  const message = withLocalTimes(text.slice(0, fields[0]?.index));
  // The label of an incident replaces its message.
  const cause = !why ? message : INCIDENTS[event] ? value(why) : `${message}: ${value(why)}`;
  const others = fields.filter(field => field !== client && field !== why && field[0] !== " suppressed=0");
  const rest = others.map(([whole]) => whole).join("").trim();
  return { client: value(client), cause: untrusted(cause, Infinity), rest: rest && untrusted(rest, Infinity) };
}

/** Reverses the escapes of Rust's debug format. */
const unescaped = text =>
  text.replace(/\\(?:u\{((?:10|[\da-f])?[\da-f]{1,4})\}|(.))/g, (_, code, character) =>
    code ? String.fromCodePoint(parseInt(code, 16)) : (ESCAPES[character] ?? character),
  );

const key = event => `${event.node}:${event.seq}:${event.time_ms}`;
