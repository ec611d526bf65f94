// The active alerts and the nodes' recent log events.

import { fetchJson } from "./api.js";
import { untrusted, make, setText } from "./dom.js";
import { duration, plural, since, time } from "./numbers.js";

const ROWS_MAX = 500;
const SHOWN = 100;
const LEVELS = ["trace", "debug", "info", "warn", "error"];
const rank = level => Math.max(LEVELS.indexOf(String(level).toLowerCase()), 0);

export function showAlerts(list, response) {
  const alerts = [...response.alerts].sort((a, b) => b.since_ms - a.since_ms);
  const shape = alerts.map(alert => `${alert.alert} ${alert.about} ${alert.text} ${alert.node}`).join("\n");
  if (list.dataset.shape !== shape) {
    list.dataset.shape = shape;
    list.replaceChildren(...alerts.map(alert => make("li", untrusted(alert.text), make("small"))));
  }
  alerts.forEach(({ since_ms }, i) => {
    const age = duration((response.time_ms - since_ms) / 1000);
    setText(list.children[i].lastChild, `since ${since(since_ms)}, for ${age}`);
  });
}

/** Renders events into `list`, at or above the level selected with `buttons`. */
export class Events {
  constructor(list, buttons) {
    this.list = list;
    this.events = []; // newest first
    this.after = {}; // the last sequence number received from each node
    this.level = 0;
    for (const button of buttons.children)
      button.addEventListener("click", () => {
        for (const other of buttons.children) other.setAttribute("aria-pressed", other === button);
        this.level = rank(button.value);
        this.show();
      });
  }

  async refresh() {
    const after = Object.entries(this.after).map(([node, seq]) => `${node}:${seq}`);
    const response = await fetchJson("events", { after: after.join() });
    // A restarted node may have lower sequence numbers, so its cursor is reset.
    const restarted = Object.keys(this.after).filter(node => response.last?.[node] < this.after[node]);
    this.after = { ...this.after, ...response.last };
    for (const node of restarted) delete this.after[node];
    if (!response.events?.length && this.list.hasChildNodes()) return;
    const known = new Set(this.events.map(key));
    this.events = [...(response.events ?? []).filter(event => !known.has(key(event))), ...this.events]
      .sort((a, b) => b.time_ms - a.time_ms || b.seq - a.seq)
      .slice(0, ROWS_MAX);
    this.show();
  }

  show() {
    const rows = this.events
      .filter(event => rank(event.level) >= this.level)
      .slice(0, SHOWN)
      .map(line);
    const none = this.events.length
      ? `${plural(this.events.length, "event")} below this level`
      : "No events yet";
    this.list.replaceChildren(...(rows.length ? rows : [make("li", { class: "none" }, none)]));
  }
}

function line({ time_ms, node, level, text }) {
  const when = make("time", { title: new Date(time_ms).toLocaleString() }, time(time_ms));
  const where = make("span", { class: "node" }, `node ${node}`);
  return make(
    "li",
    { class: level },
    when,
    where,
    make("span", { class: "level" }, `${level}`),
    untrusted(text),
  );
}

const key = event => `${event.node}:${event.seq}:${event.time_ms}`;
