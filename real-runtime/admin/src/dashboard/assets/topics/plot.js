// The live plot of a topic, below its latest or selected value.

import { make, setText } from "../dom.js";
import { exact, time } from "../numbers.js";
import { describeExtremes, nearest, TimePlot } from "../timeplot.js";

const SPAN_MIN_MS = 30000;

export class LivePlot {
  /** @type {import("../timeplot.js").Point[]} */
  #points = [];
  /** @type {number | null} */
  #pointed = null;
  #value = make("b");
  #range = make("span");
  #plot = new TimePlot({ point: time_ms => this.#point(time_ms) });
  element = make("figure", { class: "plot" }, make("figcaption", this.#value, this.#range), this.#plot.element);

  /**
   * Draws `samples` on a time axis up to `end_ms`.
   * @param {{ time: number, value: number | undefined }[]} samples
   */
  show(samples, end_ms = 0) {
    const points = samples.map(({ time, value = NaN }) => ({ time_ms: time, min: value, mean: value, max: value }));
    this.#points = points;
    this.element.hidden = !points.length;
    if (!points.length) return this.#plot.show(null);
    const until_ms = Math.max(end_ms, points[points.length - 1].time_ms);
    const period = { since_ms: Math.min(points[0].time_ms, until_ms - SPAN_MIN_MS), until_ms };
    this.#plot.show({ period, lines: [{ segments: [points], colour: 0 }] });
    this.#point(this.#pointed);
  }

  /** @param {number | null} time_ms */
  #point(time_ms) {
    this.#pointed = time_ms;
    if (!this.#points.length) return;
    const chosen = time_ms === null ? this.#points[this.#points.length - 1] : nearest(this.#points, time_ms);
    this.#plot.setCursor(time_ms === null ? null : chosen.time_ms);
    setText(this.#value, exact(chosen.mean));
    setText(this.#range, `at ${time(chosen.time_ms)} · ${describeExtremes(this.#points)}`);
  }
}
