// A line plot of one number over time. Its axis fits the values, which may be negative or nearly constant.

import { timeAxis } from "../charts.js";
import { draw, make, setText } from "../dom.js";
import { time } from "../numbers.js";

const AXIS = 14; // pixels below the plot, for the time labels
const MARGIN = 8; // pixels
const DIGIT_WIDTH = 6.5; // pixels
const SPAN_MIN_MS = 30000;

/** Formats a number without the rounding errors of binary arithmetic. */
const label = value => `${Number(value.toPrecision(14))}`;

export class Plot {
  constructor() {
    this.value = make("b");
    this.range = make("span");
    this.svg = draw("svg", { role: "img", "aria-label": "The value over time" });
    this.svg.addEventListener("pointermove", event => this.point(event.offsetX));
    this.svg.addEventListener("pointerleave", () => this.point(null));
    this.element = make("figure", { class: "plot" }, make("figcaption", this.value, this.range), this.svg);
    this.pointer = null;
  }

  point(pointer) {
    this.pointer = pointer;
    this.show(this.points, this.end);
  }

  /** Draws `points`, which have a `time` and a `value`, on a time axis up to `end`. */
  show(points, end) {
    Object.assign(this, { points, end });
    this.element.hidden = !points.length;
    if (!this.svg.clientWidth) return;
    end = Math.max(end, points.at(-1).time);
    const values = points.map(point => point.value);
    const [least, most] = [Math.min(...values), Math.max(...values)];
    const grid = gridValues(least, most);
    const left = Math.max(...grid.map(value => label(value).length), 3) * DIGIT_WIDTH + MARGIN;
    const right = this.svg.clientWidth - MARGIN;
    const height = this.svg.clientHeight - AXIS;
    const span = Math.max(end - points[0].time, SPAN_MIN_MS);
    const x = time => (right - ((right - left) * (end - time)) / span).toFixed(1);
    const y = value => height - 5 - ((value - grid[0]) / (grid.at(-1) - grid[0]) || 0) * (height - 2 * MARGIN);
    const at = point => `${x(point.time)} ${y(point.value).toFixed(1)}`;
    const distance = point => Math.abs(x(point.time) - (this.pointer ?? right));
    const chosen = points.reduce((a, b) => (distance(a) < distance(b) ? a : b));
    this.svg.replaceChildren(
      ...grid.map(value => draw("path", { d: `M${left} ${y(value)}H${right}`, class: "grid" })),
      ...grid.map(value => draw("text", { x: left - 5, y: y(value) + 3 }, label(value))),
      ...timeAxis(end, span, right, height, x),
      draw("path", { d: `M${points.map(at).join("L")}`, class: "line" }),
      draw("path", { d: points.map(point => `M${at(point)}h0`).join(""), class: "line dots" }),
      draw("path", { d: `M${at(chosen)}h0`, class: "line chosen" }),
    );
    setText(this.value, label(chosen.value));
    setText(this.range, `at ${time(chosen.time)} · min ${label(least)} · max ${label(most)}`);
  }
}

/** A few round values that enclose the range. */
function gridValues(least, most) {
  const padding = most - least > Math.abs(most) * 1e-12 ? 0 : Math.abs(most) / 100 || 1;
  const rough = (most - least + 2 * padding) / 4;
  const step = [1, 2, 5, 10].map(n => n * 10 ** Math.floor(Math.log10(rough))).find(n => n >= rough);
  const [first, last] = [Math.floor((least - padding) / step), Math.ceil((most + padding) / step)];
  if (!Number.isFinite((last - first) * step)) return [least, most]; // the range overflows
  return Array.from({ length: last - first + 1 }, (_, i) => (first + i) * step);
}
