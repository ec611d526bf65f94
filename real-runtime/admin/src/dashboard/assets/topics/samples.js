// The values of a topic that polling has seen, as a list and as a CSV file.

import { downloadCsv } from "../csv.js";
import { make, setText } from "../dom.js";
import { plural, time } from "../numbers.js";
import { button, headerCell, scrollable, setRows, tableRow, WRAP } from "../tables.js";
import { numericFields } from "./payload.js";
import { preview } from "./tree.js";

/** @typedef {import("quorate-api").Schemas["TopicValue"]} Value */

const SAMPLES_MAX = 900;
/** @type {import("../tables.js").Column<Value>[]} */
const COLUMNS = [
  { name: "Time", cell: value => time(value.time_ms) },
  { name: "Payload", attributes: WRAP, cell: value => make("code", preview(value)) },
];

export class Samples {
  /**
   * The samples, oldest first.
   * @type {{ value: Value, fields: Map<string, number>, row: HTMLElement }[]}
   */
  #samples = [];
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
   * Adds `value` unless it is known, and returns the paths of the numbers that were added.
   * @param {Value} value
   */
  add(value) {
    if (value.time_ms <= (this.#samples.at(-1)?.value.time_ms ?? 0)) return [];
    const fields = numericFields(value);
    this.#samples.push({ value, fields, row: tableRow(COLUMNS, value) });
    if (this.#samples.length > SAMPLES_MAX) this.#samples.shift();
    setText(this.#summary, plural(this.#samples.length, "sampled value"));
    setRows(this.#body, this.#samples.map(sample => sample.row).reverse());
    return [...fields.keys()];
  }

  /**
   * The points for a plot of one field.
   * @param {string} path
   */
  points(path) {
    const samples = this.#samples.filter(({ fields }) => fields.has(path));
    return samples.map(({ value, fields }) => ({ time: value.time_ms, value: fields.get(path) }));
  }

  /**
   * @param {string} topic
   * @param {string} path
   */
  #rows(topic, path) {
    const rows = this.#samples.map(({ value: { time_ms, text, bytes, is_truncated }, fields }) => {
      return [new Date(time_ms), topic, path, fields.get(path), text, bytes, is_truncated];
    });
    return [["time", "topic", "field", "value", "payload", "bytes", "truncated"], ...rows];
  }
}
