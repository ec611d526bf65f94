// Plots numbers over time with uPlot: lines with a band from minimum to maximum, and shaded periods.
// It knows nothing of topics. The caller shows the values under the cursor.

import { make } from "./dom.js";
import { exact } from "./numbers.js";
import uPlot from "./vendor/uplot/uPlot.esm.js";

/**
 * @typedef {{ time_ms: number, min: number, mean: number, max: number }} Point
 * @typedef {{ since_ms: number, until_ms: number }} Period
 * @typedef {{ segments: Point[][], colour: number }} Line only the points within a segment are joined
 * @typedef {Period & { label: string }} Shade
 * @typedef {{ period: Period, lines: Line[], shades?: Shade[] }} Content
 */

const FONT = "11px system-ui, sans-serif";
const DIGIT_WIDTH = 7; // pixels
const AXIS_WIDTH_MIN = 52; // pixels; most plots need less, so their time axes align
const DRAG_MIN = 8; // pixels
const DOT_SPACING_MIN = 6; // pixels per point, below which only isolated points get a dot
const SHADE_WIDTH_MIN = 3; // pixels
/** The mode of `uPlot.join` in which a break in one line extends over the times of the other lines. */
const EXPAND_NULLS = 2;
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

/** @param {string} name a custom property of the style sheet, whose value has the form `#rrggbb` */
export const colour = name => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();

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
    const { options, data } = layOut(this.#content, width);
    const { shades = [] } = this.#content;
    const hooks = {
      drawClear: [/** @param {uPlot} chart */ chart => shades.forEach(shade => drawShade(chart, shade))],
      ready: [() => this.setCursor(this.#cursor)],
    };
    this.#chart = new uPlot({ ...options, width, height, hooks }, data, this.element);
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
    const points = this.#content?.lines.flatMap(line => line.segments.flat()) ?? [];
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
 * The point that is closest to a time.
 * @template {Point} P
 * @param {P[]} points at least one
 * @param {number} time_ms
 */
export const nearest = (points, time_ms) =>
  points.reduce((a, b) => (Math.abs(a.time_ms - time_ms) < Math.abs(b.time_ms - time_ms) ? a : b));

/**
 * The lowest and highest value, as text.
 * @param {Point[]} points at least one
 */
export function describeExtremes(points) {
  const [least, most] = extremes(points);
  return `min ${exact(least)} · max ${exact(most)}`;
}

/** @param {Point[]} points */
const extremes = points => [Math.min(...points.map(it => it.min)), Math.max(...points.map(it => it.max))];

/**
 * The options and data for uPlot. Each line is three series: maximum, minimum and mean.
 * @param {Content} content
 * @param {number} width
 */
function layOut({ period, lines }, width) {
  const points = lines.flatMap(line => line.segments.flat());
  const grid = points.length ? gridValues(extremes(points)) : [];
  // uPlot draws no axis for values beyond 17 digits, so it gets fractions of the axis. Halves cannot overflow.
  const [low, high] = [grid[0] / 2, grid[grid.length - 1] / 2];
  const fraction = /** @param {number} value */ value => (value / 2 - low) / (high - low) || 0;
  const labels = grid.map(exact);
  const rule = { stroke: colour("rule"), width: 1 };
  const axis = { font: FONT, stroke: colour("soft"), grid: rule, ticks: { ...rule, size: 4 }, gap: 3 };
  const axisWidth = Math.max(...labels.map(label => label.length * DIGIT_WIDTH + 10), AXIS_WIDTH_MIN);
  /** @type {Omit<uPlot.Options, "width" | "height">} */
  const options = {
    ms: 1,
    padding: [8, 16, 0, 0],
    legend: { show: false },
    cursor: { y: false, points: { show: false }, bind: IGNORED_EVENTS },
    scales: { x: { range: [period.since_ms, period.until_ms] }, y: { range: [0, 1] } },
    axes: [
      { ...axis, size: 34, space: 64, lineGap: 1.2, values: TIME_LABELS },
      { ...axis, size: axisWidth, space: 1, splits: grid.map(fraction), values: labels },
    ],
    series: [{}, ...lines.flatMap(line => seriesOf(line, width))],
    bands: lines.map((line, i) => ({ series: [3 * i + 1, 3 * i + 2], fill: `${colour(`line-${line.colour}`)}40` })),
  };
  const tables = lines.map(line => columnsOf(line, fraction));
  return { options, data: uPlot.join(tables, tables.map(table => table.map(() => EXPAND_NULLS))) };
}

/**
 * @param {Line} line
 * @param {number} width
 * @returns {uPlot.Series[]}
 */
function seriesOf({ segments, colour: index }, width) {
  const ink = colour(`line-${index}`);
  const isSparse = segments.flat().length * DOT_SPACING_MIN < width;
  const dotted = new Set(segments.filter(it => isSparse || it.length === 1).flatMap(it => it.map(it => it.time_ms)));
  /** @type {uPlot.Series.Points.Filter} */
  const filter = chart => Array.from(chart.data[0]).flatMap((time, i) => (dotted.has(time) ? [i] : []));
  const points = { show: false, filter, size: 4, width: 0, fill: ink };
  // The band has an outline, because a spike is too narrow for its fill to be seen.
  const edge = { stroke: `${ink}80`, width: 1, points: { ...points, size: 3 }, pxAlign: 0 };
  return [{ ...edge }, { ...edge }, { stroke: ink, width: 1.5, points, pxAlign: 0 }];
}

/**
 * The times, maxima, minima and means of a line. A null after each segment interrupts it.
 * @param {Line} line
 * @param {(value: number) => number} scale
 * @returns {uPlot.AlignedData}
 */
function columnsOf({ segments }, scale) {
  const times = segments.flatMap(it => [...it.map(point => point.time_ms), it[it.length - 1].time_ms + 0.5]);
  /** @param {"min" | "mean" | "max"} name */
  const column = name => segments.flatMap(it => [...it.map(point => scale(point[name])), null]);
  return [times, column("max"), column("min"), column("mean")];
}

/**
 * @param {uPlot} chart
 * @param {Shade} shade
 */
function drawShade(chart, { since_ms, until_ms, label }) {
  const { ctx, bbox } = chart;
  const [from, to] = [since_ms, until_ms].map(time => chart.valToPos(time, "x", true));
  const [left, right] = [Math.max(from, bbox.left), Math.min(to, bbox.left + bbox.width)];
  if (right < left) return;
  ctx.save();
  ctx.fillStyle = `${colour("over")}48`;
  ctx.fillRect(left, bbox.top, Math.max(right - left, SHADE_WIDTH_MIN * uPlot.pxRatio), bbox.height);
  ctx.font = FONT.replace(/\d+/, size => `${Number(size) * uPlot.pxRatio}`);
  Object.assign(ctx, { fillStyle: colour("warn-ink"), textAlign: "center", textBaseline: "top" });
  if (ctx.measureText(label).width < right - left) ctx.fillText(label, (left + right) / 2, bbox.top + 4 * uPlot.pxRatio);
  ctx.restore();
}

/**
 * A few round values that enclose a range, which may be negative or nearly constant.
 * @param {number[]} range
 */
function gridValues([least, most]) {
  const padding = most - least > Math.abs(most) * 1e-12 ? 0 : Math.abs(most) / 100 || 1;
  const rough = (most - least + 2 * padding) / 4;
  const step = [1, 2, 5, 10].map(n => n * 10 ** Math.floor(Math.log10(rough))).find(n => n >= rough) ?? NaN;
  const [first, last] = [Math.floor((least - padding) / step), Math.ceil((most + padding) / step)];
  if (!Number.isFinite((last - first) * step)) return [least, most]; // the range overflows
  return Array.from({ length: last - first + 1 }, (_, i) => (first + i) * step);
}
