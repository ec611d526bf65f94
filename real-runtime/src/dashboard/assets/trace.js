// The packets of one client or topic, as they come.

import { NeedsToken, request } from "./api.js";
import { $, foreign, make, say } from "./dom.js";
import { bytes, count, time } from "./numbers.js";

const KEPT = 500; // rows; older ones go
const EVERY_MS = 250; // how often new rows are shown

export class Trace {
  constructor() {
    Object.assign(this, { rows: [], seen: 0, paused: false, running: null });
    this.form = $("trace-form");
    this.form.addEventListener("submit", event => {
      event.preventDefault();
      this.start();
    });
    $("trace-stop").addEventListener("click", () => this.stop("Stopped"));
    $("trace-clear").addEventListener("click", () => this.clear());
    $("trace-pause").addEventListener("click", () => {
      this.paused = !this.paused;
      this.show();
      this.tell();
    });
    this.tell();
  }

  /** Begins with `{ client }` or `{ topic }`. */
  of(subject) {
    const [[kind, value]] = Object.entries(subject);
    this.form.elements.kind.value = kind;
    this.form.elements.value.value = value;
    this.start(subject);
  }

  /** `subject` is given where a text field could not hold it, such as a name with a line break. */
  async start(subject = { [this.form.elements.kind.value]: this.form.elements.value.value }) {
    this.running?.abort();
    const running = (this.running = new AbortController());
    this.paused = false;
    this.clear();
    this.tell("Connecting …");
    try {
      const response = await request("trace", subject, running.signal);
      this.tell("Waiting for packets …");
      for await (const line of lines(response.body)) this.take(JSON.parse(line));
      if (this.running === running) this.stop("The node has ended the trace");
    } catch (error) {
      const why =
        error instanceof NeedsToken ? "The node asks for a token" : "The node does not answer any more";
      if (this.running === running) this.stop(why);
    }
  }

  clear() {
    this.rows = [];
    this.seen = 0;
    $("trace-rows").replaceChildren();
    this.tell();
  }

  stop(why) {
    this.running?.abort();
    this.running = null;
    this.show();
    this.tell(why);
  }

  take(row) {
    this.seen += row.left_out ? 0 : 1;
    this.rows.push(row);
    if (this.rows.length > KEPT) this.rows.shift();
    this.drawing ??= setTimeout(() => {
      this.drawing = null;
      if (!this.paused) this.show();
      this.tell();
    }, EVERY_MS);
  }

  /** Newest first. Rows that are shown already stay, so that their text can be selected. */
  show() {
    const body = $("trace-rows");
    const fresh = [];
    for (let i = this.rows.length - 1; i >= 0 && !this.rows[i].shown; i--) {
      this.rows[i].shown = true;
      fresh.push(packet(this.rows[i]));
    }
    body.prepend(...fresh);
    while (body.rows.length > KEPT) body.lastChild.remove();
  }

  /** Says `why` until there is news. */
  tell(why) {
    this.why = why ?? (this.running ? null : this.why);
    const fresh = this.rows.filter(row => !row.shown).length;
    const all = `${count(this.seen)} packets${this.seen > KEPT ? `, the last ${KEPT} of them here` : ""}`;
    say($("trace-note"), this.why ?? (this.paused ? `Paused; ${count(fresh)} new` : all));
    $("trace-stop").disabled = $("trace-pause").disabled = !this.running;
    $("trace-pause").setAttribute("aria-pressed", this.paused);
  }
}

function packet(row) {
  if (row.left_out) {
    const text = `${count(row.left_out)} packets left out: they came faster than they could be read`;
    return make("tr", make("td", { colspan: 8, class: "left-out" }, text));
  }
  const way = row.direction === "in" ? "→ broker" : "← broker";
  const topic = row.topic === undefined ? "" : foreign(row.topic);
  const message = row.text === undefined ? bytes(row.bytes) : foreign(row.text);
  const cells = [
    time(row.time_ms),
    `${row.node}`,
    foreign(row.client),
    way,
    `${row.packet}`,
    topic,
    details(row),
    message,
  ];
  return make("tr", ...cells.map(content => make("td", content)));
}

function details({ qos, retain, id }) {
  const parts = [qos !== undefined && `QoS ${qos}`, retain && "retained", id !== undefined && `id ${id}`];
  return parts.filter(Boolean).join(", ");
}

async function* lines(body) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ;) {
    const { done, value } = await reader.read();
    if (done) return;
    const parts = (rest + value).split("\n");
    rest = parts.pop();
    yield* parts.filter(part => part.trim());
  }
}
