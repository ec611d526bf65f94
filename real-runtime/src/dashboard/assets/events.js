// Alerts that are active, and what the nodes have logged last.

import { ask } from "./api.js";
import { foreign, make, say } from "./dom.js";
import { lasting, many, since, time } from "./numbers.js";

const KEPT = 500;
const SHOWN = 100;
const LEVELS = ["trace", "debug", "info", "warn", "error"];
const rank = level => Math.max(LEVELS.indexOf(String(level).toLowerCase()), 0);

export function showAlerts(list, answer) {
  const alerts = [...answer.alerts].sort((a, b) => b.since_ms - a.since_ms);
  const shape = alerts.map(alert => `${alert.alert} ${alert.about} ${alert.text} ${alert.node}`).join("\n");
  if (list.dataset.shape !== shape) {
    list.dataset.shape = shape;
    list.replaceChildren(...alerts.map(alert => make("li", foreign(alert.text), make("small"))));
  }
  alerts.forEach(({ since_ms }, i) => {
    const age = lasting((answer.time_ms - since_ms) / 1000);
    say(list.children[i].lastChild, `since ${since(since_ms)}, for ${age}`);
  });
}

/** The events in `list`, at least of the level that was chosen among `buttons`. */
export class Events {
  constructor(list, buttons) {
    this.list = list;
    this.events = []; // newest first
    this.after = {}; // node to the last number that is known of it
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
    const answer = await ask("events", { after: after.join() });
    // A node that started anew counts from the beginning again.
    const anew = Object.keys(this.after).filter(node => answer.last?.[node] < this.after[node]);
    this.after = { ...this.after, ...answer.last };
    for (const node of anew) delete this.after[node];
    if (!answer.events?.length && this.list.hasChildNodes()) return;
    const known = new Set(this.events.map(key));
    this.events = [...(answer.events ?? []).filter(event => !known.has(key(event))), ...this.events]
      .sort((a, b) => b.time_ms - a.time_ms || b.seq - a.seq)
      .slice(0, KEPT);
    this.show();
  }

  show() {
    const rows = this.events
      .filter(event => rank(event.level) >= this.level)
      .slice(0, SHOWN)
      .map(line);
    const none = this.events.length
      ? `${many(this.events.length, "event")} below this level`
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
    foreign(text),
  );
}

const key = event => `${event.node}:${event.seq}:${event.time_ms}`;
