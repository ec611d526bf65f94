// One field of one topic in the History view: its caption, its warnings and its plot.

import { make, readable, sentence, setText, untrusted } from "../dom.js";
import { date, fullMoment, moment, plural, time } from "../numbers.js";
import { describeExtremes, describePoint, describeValue, pointAt } from "../plot/captions.js";
import { TimePlot } from "../plot/timeplot.js";
import { button } from "../tables.js";
import { AxisForm } from "./axisform.js";

/** @typedef {import("quorate-api").Schemas["Plot"]} Plot */

const EMPTY = "The archive has no reading of this topic in this range.";

export class Series {
  /** @type {Plot | null} the latest answer, which stays while the next one loads */
  answer = null;
  /** @type {string | null} the field of `answer` */
  answeredField = null;
  /** @type {Error | null} */
  error = null;
  isLoading = false;
  /** @type {HTMLSelectElement} */
  #field = make("select", { "aria-label": "Field to plot", hidden: true });
  #latest = make("span", { class: "latest" });
  #summary = make("span", { class: "summary" });
  #notes = make("div", { class: "notes" });

  /**
   * @param {string} topic
   * @param {ConstructorParameters<typeof TimePlot>[0] & {
   *   choose: (field: string) => void, addField: () => void, remove: () => void,
   *   setAxis: (options: import("../plot/axis.js").AxisOptions) => void,
   * }} listeners
   */
  constructor(topic, listeners) {
    this.topic = topic;
    this.plot = new TimePlot(listeners);
    this.#field.addEventListener("change", () => listeners.choose(this.#field.value));
    this.addField = button("Add field", listeners.addField);
    this.axisForm = new AxisForm(listeners.setAxis);
    const buttons = [this.axisForm.toggle, this.addField, button("Remove", listeners.remove)];
    const caption = make(
      "figcaption",
      make("h2", make("i"), untrusted(topic)),
      this.#field,
      make("span", { class: "buttons" }, ...buttons),
      make("span", { class: "values" }, this.#latest, this.#summary),
    );
    /** @type {HTMLElement} */
    this.element = make("figure", { class: "series" }, caption, this.axisForm.element, this.#notes, this.plot.element);
  }

  /** The fields with numbers or states, the measured ones first. */
  get fields() {
    return this.answer?.fields ?? [];
  }

  /**
   * Renders the caption and the notes.
   * @param {string | null} field
   * @param {number} colour
   * @param {string[]} axisWarnings
   */
  render(field, colour, axisWarnings) {
    this.element.style.setProperty("--line", `var(--line-${colour})`);
    this.element.ariaBusy = `${this.isLoading}`;
    const fields = [...new Set(field === null ? this.fields : [...this.fields, field])];
    // Replacing the options would close the list while the user chooses.
    if (JSON.stringify(fields) !== JSON.stringify([...this.#field.options].map(option => option.value)))
      this.#field.replaceChildren(...fields.map(value => make("option", { value }, readable(value) || "whole payload")));
    this.#field.value = field ?? "";
    this.#field.hidden = fields.length < 2 && !field;
    const texts = [...(this.answer?.warnings ?? []), ...axisWarnings];
    const notes = texts.map(text => make("p", { class: "caution" }, sentence(text)));
    if (this.error) notes.push(make("p", { class: "error", role: "alert" }, sentence(this.error.message)));
    else if (this.answer?.points.length === 0 && !this.answer.warnings.length) notes.push(make("p", EMPTY));
    this.#notes.replaceChildren(...notes);
    const last = this.answer?.points.at(-1);
    const value = this.answer && last && make("b", describeValue(this.answer, last.last));
    this.#latest.replaceChildren(...(last ? ["last ", value, ` on ${fullMoment(last.last_ms)}`] : []));
    this.point(null);
  }

  /**
   * Describes the step at a time, or else the whole range.
   * @param {number | null} time_ms
   */
  point(time_ms) {
    this.plot.setCursor(time_ms);
    setText(this.#summary, this.answer ? describe(this.answer, time_ms) : "");
  }
}

/**
 * @param {Plot} plot
 * @param {number | null} time_ms
 */
function describe(plot, time_ms) {
  if (time_ms === null && plot.points.length) {
    const readings = plot.points.reduce((sum, point) => sum + point.count, 0);
    const limits = (plot.limits ?? []).map(({ label }) => `alert: ${readable(label)}`);
    return [describeExtremes(plot), plural(readings, "reading"), ...limits].filter(Boolean).join(" · ");
  }
  const point = pointAt(plot, time_ms ?? 0);
  if (point) {
    const end = date(point.last_ms) === date(point.time_ms) ? time(point.last_ms) : moment(point.last_ms);
    const times = `${fullMoment(point.time_ms)}${point.last_ms - point.time_ms < 1000 ? "" : ` to ${end}`}`;
    return `${times} · ${describePoint(plot, point)}`;
  }
  return typeof plot.first_state === "number" ? `${describeValue(plot, plot.first_state)} before this range` : "";
}
