// The live packet trace of one client or topic filter.

import { ApiError, request } from "./api.js";
import { $, untrusted, make, sentence, setText } from "./dom.js";
import { bytes, count, time } from "./numbers.js";

const ROWS_MAX = 500; // older rows are discarded
const INTERVAL_MS = 250; // how often new rows are shown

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
      this.showNote();
    });
    this.showNote();
  }

  /** Starts a trace of `{ client }` or `{ topic }`. */
  of(subject) {
    const [[kind, value]] = Object.entries(subject);
    this.form.elements.kind.value = kind;
    this.form.elements.value.value = value;
    this.start(subject);
  }

  /** `subject` overrides the form, for values that a text field cannot hold, such as a name with a line break. */
  async start(subject = { [this.form.elements.kind.value]: this.form.elements.value.value }) {
    this.running?.abort();
    const running = (this.running = new AbortController());
    this.paused = false;
    this.clear();
    this.showNote("Connecting …");
    try {
      const response = await request("trace", { query: subject, signal: running.signal });
      this.showNote("Waiting for packets …");
      for await (const line of lines(response.body)) this.take(JSON.parse(line));
      if (this.running === running) this.stop("The node has ended the trace");
    } catch (error) {
      const reason = error instanceof ApiError ? sentence(error.message) : "The node stopped responding";
      if (this.running === running) this.stop(reason);
    }
  }

  clear() {
    this.rows = [];
    this.seen = 0;
    $("trace-rows").replaceChildren();
    this.showNote();
  }

  stop(reason) {
    this.running?.abort();
    this.running = null;
    this.show();
    this.showNote(reason);
  }

  take(row) {
    this.seen += row.left_out ? 0 : 1;
    this.rows.push(row);
    if (this.rows.length > ROWS_MAX) this.rows.shift();
    this.drawing ??= setTimeout(() => {
      this.drawing = null;
      if (!this.paused) this.show();
      this.showNote();
    }, INTERVAL_MS);
  }

  /** Lists the packets, newest first. Existing rows are kept, so that their text can be selected. */
  show() {
    const body = $("trace-rows");
    const fresh = [];
    for (let i = this.rows.length - 1; i >= 0 && !this.rows[i].shown; i--) {
      this.rows[i].shown = true;
      fresh.push(packet(this.rows[i]));
    }
    body.prepend(...fresh);
    while (body.rows.length > ROWS_MAX) body.lastChild.remove();
  }

  /** Updates the status note. `reason` stays until the next packet arrives. */
  showNote(reason) {
    this.reason = reason ?? (this.running ? null : this.reason);
    const fresh = this.rows.filter(row => !row.shown).length;
    const all = `${count(this.seen)} packets${this.seen > ROWS_MAX ? `, showing the last ${ROWS_MAX}` : ""}`;
    setText($("trace-note"), this.reason ?? (this.paused ? `Paused; ${count(fresh)} new` : all));
    $("trace-stop").disabled = $("trace-pause").disabled = !this.running;
    $("trace-pause").setAttribute("aria-pressed", this.paused);
  }
}

function packet(row) {
  if (row.left_out) {
    const text = `${count(row.left_out)} packets omitted: the node's trace buffer overflowed`;
    return make("tr", make("td", { colspan: 8, class: "left-out" }, text));
  }
  const direction = row.direction === "in" ? "→ broker" : "← broker";
  const topic = row.topic === undefined ? "" : untrusted(row.topic);
  const message = row.text === undefined ? bytes(row.bytes) : untrusted(row.text);
  const cells = [
    time(row.time_ms),
    `${row.node}`,
    untrusted(row.client),
    direction,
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
