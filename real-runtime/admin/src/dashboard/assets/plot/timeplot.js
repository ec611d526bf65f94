// Plots lines and shaded periods over time. uPlot draws the axes and the cursor.
// It knows nothing of topics. The caller shows the values under the cursor.

import { make } from "../dom.js";
import uPlot from "../vendor/uplot/uPlot.esm.js";
import { colour, FONT, paintLimits, paintLine, paintShade } from "./paint.js";

/**
 * @typedef {{ since_ms: number, until_ms: number }} Period
 * @typedef {object} Content
 * @property {Period} period
 * @property {import("./line.js").Line[]} lines
 * @property {import("./axis.js").Axis} axis
 * @property {import("./paint.js").Shade[]} [shades]
 * @property {string[]} [alignedLabels] the axis is as wide as these labels, so that several time axes align
 */

const AXIS_WIDTH_MIN = 40; // pixels
const DRAG_MIN = 8; // pixels
const DAY_MS = 86400000;
/** For each tick distance: the label, and its second line when the year, month or day changes. */
const TIME_LABELS = [
  [365 * DAY_MS, "{YYYY}", null, null, null],
  [28 * DAY_MS, "{MMM}", "\n{YYYY}", null, null],
  [DAY_MS, "{D} {MMM}", "\n{YYYY}", null, null],
  [60000, "{HH}:{mm}", "\n{D} {MMM}", null, "\n{D} {MMM}"],
  [1000, "{HH}:{mm}:{ss}", "\n{D} {MMM}", null, "\n{D} {MMM}"],
  [1, "{ss}.{fff}", "\n{HH}:{mm}", null, null],
].map(row => [...row, null, null, null, 1]);
/** Pointer events replace uPlot's mouse events. */
const IGNORED_EVENTS = Object.fromEntries(
  ["mousedown", "mouseup", "mousemove", "mouseenter", "mouseleave", "dblclick"].map(name => [name, () => null]),
);

/** @type {Set<TimePlot>} the plots that have a chart */
const drawn = new Set();
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => [...drawn].forEach(plot => plot.draw()));

export class TimePlot {
  /** @type {uPlot | null} */
  #chart = null;
  /** @type {Content | null} */
  #content = null;
  /** @type {number | null} the time at the cursor */
  #cursor = null;
  /** @type {number | null} the position at which a drag began */
  #dragStart = null;
  #resizes = new ResizeObserver(() => this.draw());

  /**
   * @param {{ point: (time_ms: number | null) => void, zoom?: (period: Period) => void }} listeners
   *   `point` reports the time that the user points at, and `zoom` a period that the user has dragged over
   */
  constructor({ point, zoom }) {
    this.point = point;
    this.zoom = zoom;
    const label = "The values over time. The arrow keys, Home and End select a value.";
    /** @type {HTMLElement} */
    this.element = make("div", { class: "time-plot", role: "application", tabindex: 0, "aria-label": label });
    this.element.addEventListener("pointerdown", event => this.#press(event));
    this.element.addEventListener("pointermove", event => this.#move(event));
    this.element.addEventListener("pointerup", event => this.#release(event));
    this.element.addEventListener("pointercancel", () => this.#select(null));
    // A finger leaves after each tap, and its value must stay readable.
    this.element.addEventListener("pointerleave", event => event.pointerType === "touch" || point(null));
    this.element.addEventListener("blur", () => point(null));
    this.element.addEventListener("keydown", event => this.#step(event));
  }

  /** @param {Content | null} content null hides the plot and frees its chart, which would otherwise leak */
  show(content) {
    this.#content = content;
    this.element.hidden = !content;
    this.element.style.setProperty("--states", `${content?.lines[0].states.length ?? 0}`);
    this.element.classList.toggle("states", Boolean(content?.lines[0].states.length));
    if (content) this.#resizes.observe(this.element);
    else this.#resizes.disconnect();
    this.draw();
  }

  draw() {
    this.#chart?.destroy();
    this.#chart = null;
    drawn.delete(this);
    const { clientWidth: width, clientHeight: height } = this.element;
    if (!this.#content || !width) return;
    const { period, lines, axis, shades = [] } = this.#content;
    /** @type {uPlot.Hooks.Arrays} */
    const hooks = {
      draw: [
        chart => shades.forEach(shade => paintShade(chart, shade)),
        chart => lines.forEach(line => paintLine(chart, line, axis)),
        chart => paintLimits(chart, lines.flatMap(line => line.limits ?? []), axis),
      ],
      ready: [() => this.setCursor(this.#cursor)],
    };
    const options = { ...layOut(this.#content), width, height, hooks };
    this.#chart = new uPlot(options, [[period.since_ms, period.until_ms], [null, null]], this.element);
    drawn.add(this);
  }

  /** @param {number | null} time_ms */
  setCursor(time_ms) {
    this.#cursor = time_ms;
    this.#chart?.setCursor({ left: time_ms === null ? -10 : this.#chart.valToPos(time_ms, "x"), top: 0 });
  }

  /**
   * The distance of the pointer from the start of the time axis, in pixels.
   * @param {PointerEvent} event
   */
  #position({ clientX }) {
    const { left, width } = (this.#chart?.over ?? this.element).getBoundingClientRect();
    return Math.min(Math.max(clientX - left, 0), width);
  }

  /** @param {PointerEvent} event uPlot's own selection would work only with a mouse */
  #press(event) {
    this.#move(event);
    if (!this.zoom || event.button !== 0) return;
    this.#dragStart = this.#position(event);
    this.element.setPointerCapture(event.pointerId);
  }

  /** @param {PointerEvent} event */
  #move(event) {
    if (this.#chart) this.point(this.#chart.posToVal(this.#position(event), "x"));
    if (this.#dragStart !== null) this.#select(this.#position(event));
  }

  /** @param {PointerEvent} event */
  #release(event) {
    const [chart, start, end] = [this.#chart, this.#dragStart, this.#position(event)];
    this.#select(null);
    if (!chart || start === null || Math.abs(end - start) < DRAG_MIN) return;
    const times = [start, end].map(position => chart.posToVal(position, "x"));
    this.zoom?.({ since_ms: Math.min(...times), until_ms: Math.max(...times) });
  }

  /** @param {number | null} end the position of the drag, or null to end it */
  #select(end) {
    if (end === null) this.#dragStart = null;
    const [from, to] = [this.#dragStart ?? 0, end ?? 0];
    const { clientHeight: height = 0 } = this.#chart?.over ?? {};
    this.#chart?.setSelect({ left: Math.min(from, to), width: Math.abs(to - from), top: 0, height });
  }

  /** @param {KeyboardEvent} event */
  #step(event) {
    const points = this.#content?.lines.flatMap(line => line.points) ?? [];
    const times = points.map(point => point.time_ms).sort((a, b) => a - b);
    const time = {
      ArrowLeft: times.findLast(time => time < (this.#cursor ?? Infinity)),
      ArrowRight: times.find(time => time > (this.#cursor ?? -Infinity)),
      Home: times[0],
      End: times.at(-1),
    }[event.key];
    if (time === undefined || event.altKey) return;
    event.preventDefault();
    this.point(time);
  }
}

/**
 * The options for uPlot, whose only series is empty.
 * @param {Content} content
 * @returns {Omit<uPlot.Options, "width" | "height">}
 */
function layOut({ period, axis: { ticks, labels, position }, alignedLabels = labels }) {
  const rule = { stroke: colour("rule"), width: 1 };
  const style = { font: FONT, stroke: colour("soft"), grid: rule, ticks: { ...rule, size: 4 }, gap: 3 };
  const size = Math.max(...alignedLabels.map(label => textWidth(label) + 10), AXIS_WIDTH_MIN);
  return {
    ms: 1,
    padding: [8, 16, 0, 0],
    legend: { show: false },
    cursor: { y: false, points: { show: false }, bind: IGNORED_EVENTS },
    scales: { x: { range: [period.since_ms, period.until_ms] }, y: { range: [0, 1] } },
    axes: [
      { ...style, size: 34, space: 64, lineGap: 1.2, values: TIME_LABELS },
      { ...style, size, space: 1, splits: ticks.map(position), values: labels },
    ],
    series: [{}, {}],
  };
}

/** @type {CanvasRenderingContext2D} */
const ruler = Object.assign(make("canvas").getContext("2d"), { font: FONT });
/** @param {string} text */
const textWidth = text => Math.ceil(ruler.measureText(text).width);
