// The values of a topic that polling has seen, as a list and as a CSV file.

import { downloadCsv } from "../csv.js";
import { make, setText } from "../dom.js";
import { plural, time } from "../numbers.js";
import { button, headerCell, scrollable, setRows, tableRow, WRAP } from "../tables.js";
import { preview } from "./tree.js";
import { onOneScale } from "./values.js";

/** @typedef {import("quorate-api").Schemas["TopicValue"]} Value */

const SAMPLES_MAX = 900;
const SPAN_MIN_MS = 30000;
/** Polling cannot tell a shorter pause from none. */
const RESOLUTION_MS = 2000;
/** After a longer pause between two polls, as in a hidden tab, the state in between is unknown. */
const POLL_PAUSE_MAX_MS = 5000;
/** @type {import("../tables.js").Column<Value>[]} */
const COLUMNS = [
  { name: "Time", cell: value => time(value.time_ms) },
  { name: "Payload", attributes: WRAP, cell: value => make("code", preview(value)) },
];

export class Samples {
  /**
   * The samples, oldest first.
   * @type {{ value: Value, row: HTMLElement, unseen: import("../plot/line.js").Interval[] }[]}
   */
  #samples = [];
  /** The latest poll, by the node's clock and by the browser's, which may differ. */
  #polled = { node_ms: 0, browser_ms: Infinity };
  #summary = make("summary");
  #body = make("tbody");

  /**
   * @param {string} topic
   * @param {() => string} plottedField
   */
  constructor(topic, plottedField) {
    const head = make("thead", make("tr", ...COLUMNS.map(headerCell)));
    const list = scrollable("Sampled values, newest first", head, this.#body);
    this.element = make("details", { class: "samples" }, this.#summary, list);
    this.downloadButton = button("Download CSV", () => downloadCsv(topic, this.#rows(topic, plottedField())));
  }

  /**
   * Adds `value` unless it is known.
   * @param {Value} value
   */
  add(value) {
    const { node_ms, browser_ms } = this.#polled;
    this.#polled = { node_ms: value.time_ms + value.age_s * 1000, browser_ms: Date.now() };
    if (value.time_ms <= (this.#samples.at(-1)?.value.time_ms ?? 0)) return;
    const unseen = Date.now() - browser_ms > POLL_PAUSE_MAX_MS ? [{ from_ms: node_ms, to_ms: value.time_ms }] : [];
    this.#samples.push({ value, row: tableRow(COLUMNS, value), unseen });
    if (this.#samples.length > SAMPLES_MAX) this.#samples.shift();
    setText(this.#summary, plural(this.#samples.length, "sampled value"));
    setRows(this.#body, this.#samples.map(sample => sample.row).reverse());
  }

  /**
   * The plot of one field, or null if it has no point. `omitted` counts the values that do not fit its scale, and
   * the messages without a value in this field.
   * @param {string} field
   * @returns {import("../plot/line.js").Values & { omitted: number } | null}
   */
  plot(field) {
    const messages = this.#samples.map(({ value }) => samplesOf(value, field));
    const { points, omitted, ...scale } = onOneScale(messages.flat());
    if (!points.length) return null;
    // The axis ends at the present by the sensor's clock, which may be behind.
    const age_ms = this.#polled.node_ms - this.#samples[messages.findLastIndex(it => it.length)].value.time_ms;
    const until_ms = points[points.length - 1].time_ms + Math.max(age_ms, 0);
    return {
      ...scale,
      first_state_ms: 0,
      points,
      since_ms: Math.min(points[0].time_ms, until_ms - SPAN_MIN_MS),
      until_ms,
      step_ms: RESOLUTION_MS,
      gaps: this.#samples.flatMap(sample => sample.unseen),
      unarchived: [],
      omitted: omitted + messages.filter(it => !it.length).length,
    };
  }

  /**
   * @param {string} topic
   * @param {string} field
   */
  #rows(topic, field) {
    const rows = this.#samples.flatMap(({ value }) => {
      const samples = samplesOf(value, field);
      const payload = [value.text, value.bytes, value.is_truncated];
      if (!samples.length) return [[new Date(value.time_ms), topic, field, null, null, ...payload]];
      return samples.map(it => [new Date(it.time_ms), topic, field, it.number ?? it.state, it.unit, ...payload]);
    });
    return [["time", "topic", "field", "value", "unit", "payload", "bytes", "truncated"], ...rows];
  }
}

/**
 * @param {Value} value
 * @param {string} field
 */
const samplesOf = ({ samples = [] }, field) => samples.filter(sample => sample.field === field);
