// The live plot of a topic, below its latest or selected value.

import { make, setText } from "../dom.js";
import { time } from "../numbers.js";
import { valueAxis } from "../plot/axis.js";
import { describeExtremes, describeValue, pointAt } from "../plot/captions.js";
import { lineOf } from "../plot/line.js";
import { TimePlot } from "../plot/timeplot.js";

export class LivePlot {
  /** @type {import("../plot/line.js").Values | null} */
  #values = null;
  /** @type {number | null} */
  #pointed = null;
  #value = make("b");
  #range = make("span");
  #plot = new TimePlot({ point: time_ms => this.#point(time_ms) });
  element = make("figure", { class: "plot" }, make("figcaption", this.#value, this.#range), this.#plot.element);

  /** @param {import("../plot/line.js").Values | null} values with at least one point, or null to hide the plot */
  show(values) {
    this.#values = values;
    this.element.hidden = !values;
    if (!values) return this.#plot.show(null);
    const lines = [lineOf(values, 0)];
    this.#plot.show({ period: values, lines, axis: valueAxis(lines) });
    this.#point(this.#pointed);
  }

  /** @param {number | null} time_ms */
  #point(time_ms) {
    this.#pointed = time_ms;
    const values = this.#values;
    if (!values) return;
    const chosen = pointAt(values, time_ms ?? Infinity) ?? values.points[0];
    this.#plot.setCursor(time_ms === null ? null : chosen.time_ms);
    setText(this.#value, describeValue(values, chosen.last));
    setText(this.#range, [`at ${time(chosen.time_ms)}`, describeExtremes(values)].filter(Boolean).join(" · "));
  }
}
