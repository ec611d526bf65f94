// One field of one topic in the History view: its caption, its warnings and its plot.

import { make, readable, sentence, setText, untrusted } from "../dom.js";
import { exact, fullMoment, plural } from "../numbers.js";
import { button } from "../tables.js";
import { describeExtremes, nearest, TimePlot } from "../timeplot.js";
import { measuredFirst } from "../topics/measurement.js";
import { segments } from "./gaps.js";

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
  #summary = make("span", { class: "summary" });
  #notes = make("div", { class: "notes" });

  /**
   * @param {string} topic
   * @param {ConstructorParameters<typeof TimePlot>[0] & {
   *   choose: (field: string) => void, addField: () => void, remove: () => void,
   * }} listeners
   */
  constructor(topic, listeners) {
    this.topic = topic;
    this.plot = new TimePlot(listeners);
    this.#field.addEventListener("change", () => listeners.choose(this.#field.value));
    this.addField = button("Add field", listeners.addField);
    const buttons = make("span", { class: "buttons" }, this.addField, button("Remove", listeners.remove));
    const caption = make("figcaption", make("h2", make("i"), untrusted(topic)), this.#field, this.#summary, buttons);
    /** @type {HTMLElement} */
    this.element = make("figure", { class: "series" }, caption, this.#notes, this.plot.element);
  }

  /** The numeric fields, with the measured values first. */
  get fields() {
    return measuredFirst(this.answer?.fields ?? []);
  }

  /**
   * Renders everything but the plot, and returns the line for it.
   * @param {string | null} field
   * @param {number} colour
   * @returns {import("../timeplot.js").Line}
   */
  render(field, colour) {
    this.element.style.setProperty("--line", `var(--line-${colour})`);
    this.element.ariaBusy = `${this.isLoading}`;
    const fields = [...new Set(field === null ? this.fields : [...this.fields, field])];
    // Replacing the options would close the list while the user chooses.
    if (JSON.stringify(fields) !== JSON.stringify([...this.#field.options].map(option => option.value)))
      this.#field.replaceChildren(...fields.map(value => make("option", { value }, readable(value) || "whole payload")));
    this.#field.value = field ?? "";
    this.#field.hidden = fields.length < 2 && !field;
    const warnings = (this.answer?.warnings ?? []).map(text => make("p", { class: "caution" }, sentence(text)));
    if (this.error) this.#notes.replaceChildren(make("p", { class: "error", role: "alert" }, sentence(this.error.message)));
    else if (this.answer?.points.length === 0 && !warnings.length) this.#notes.replaceChildren(make("p", EMPTY));
    else this.#notes.replaceChildren(...warnings);
    this.point(null);
    return { segments: this.answer ? segments(this.answer) : [], colour };
  }

  /**
   * Describes the step that is closest to a time, or else the whole range.
   * @param {number | null} time_ms
   */
  point(time_ms) {
    this.plot.setCursor(time_ms);
    const points = this.answer?.points ?? [];
    if (!points.length) return setText(this.#summary, "");
    const readings = points.reduce((sum, point) => sum + point.count, 0);
    if (time_ms === null) return setText(this.#summary, `${describeExtremes(points)} · ${plural(readings, "reading")}`);
    const point = nearest(points, time_ms);
    const mean = `mean ${Number(point.mean.toPrecision(6))} · ${describeExtremes([point])}`;
    setText(this.#summary, `${fullMoment(point.time_ms)} · ${point.min === point.max ? exact(point.min) : mean}`);
  }
}
