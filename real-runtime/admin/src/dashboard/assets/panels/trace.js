// The live packet trace of one client or topic filter.

import { ApiError, request } from "../api.js";
import { $, untrusted, make, sentence, setText } from "../dom.js";
import { bytes, count, time } from "../numbers.js";
import { headerCell, scrollable, tableRow, WRAP } from "../tables.js";
import { filterRow, searchField } from "../toolbar.js";

const ROWS_MAX = 500; // older rows are discarded
const INTERVAL_MS = 250; // how often new rows are shown
const FAILURE_MIN = 0x80; // the lowest reason code that reports a failure

const COLUMNS = [
  { name: "Time", cell: row => time(row.time_ms) },
  { name: "Node", priority: 3, cell: row => `${row.node}` },
  { name: "Client", cell: row => untrusted(row.client) },
  { name: "Direction", cell: direction },
  { name: "Packet", cell: row => `${row.packet}` },
  { name: "Topic", cell: row => (row.topic ? untrusted(row.topic) : "") },
  { name: "Details", attributes: WRAP, cell: details },
  { name: "Message", cell: message },
];

export class Trace {
  constructor(panel) {
    const body = make("tbody", { id: "trace-rows" });
    const head = make("thead", make("tr", ...COLUMNS.map(headerCell)));
    panel.append(scrollable("Packets, newest first", { class: "trace stacked" }, head, body));
    this.search = searchField("Search packets", text => [...body.rows].forEach(row => filterRow(row, text)));
    // Enter in the search field must not submit the form, which would restart the trace.
    this.search.addEventListener("keydown", event => event.key === "Enter" && event.preventDefault());
    $("trace-note").before(this.search);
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
      this.showRows();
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
    this.showRows();
    this.showNote(reason);
  }

  take(row) {
    this.seen += row.left_out ? 0 : 1;
    this.rows.push(row);
    if (this.rows.length > ROWS_MAX) this.rows.shift();
    this.drawing ??= setTimeout(() => {
      this.drawing = null;
      if (!this.paused) this.showRows();
      this.showNote();
    }, INTERVAL_MS);
  }

  /** Lists the packets, newest first. Existing rows are kept, so that their text can be selected. */
  showRows() {
    const body = $("trace-rows");
    const fresh = [];
    for (let i = this.rows.length - 1; i >= 0 && !this.rows[i].shown; i--) {
      this.rows[i].shown = true;
      fresh.push(packet(this.rows[i]));
    }
    for (const row of fresh) filterRow(row, this.search.value);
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
    return make("tr", make("td", { colspan: COLUMNS.length, class: "left-out" }, text));
  }
  const element = tableRow(COLUMNS, row);
  // MQTT 3.1.1 refuses a connection with the codes 1 to 5.
  element.classList.toggle("failed", row.reason >= (row.packet === "CONNACK" ? 1 : FAILURE_MIN));
  return element;
}

function direction({ packet, direction }) {
  if (packet === "CLOSE") return ""; // the end of a connection is not a packet
  return direction === "in" ? "→ broker" : "← broker";
}

function details({ detail, qos, retain, id, reason }) {
  const code = reason > 0 && `code 0x${reason.toString(16).padStart(2, "0")}`;
  const flags = [Number.isInteger(qos) && `QoS ${qos}`, retain && "retained", id && `id ${id}`, code];
  return make("span", ...(detail ? [untrusted(detail), " "] : []), make("small", flags.filter(Boolean).join(", ")));
}

function message(row) {
  if (typeof row.text === "string") return untrusted(row.text);
  return row.packet === "PUBLISH" ? bytes(row.bytes) : "";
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
