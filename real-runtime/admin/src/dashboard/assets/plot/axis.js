// The value axis of a plot: linear, logarithmic, or the names of states.

import { readable } from "../dom.js";
import { exact } from "../numbers.js";
import { extremes } from "./captions.js";

/**
 * @typedef {{ log?: boolean, min?: number, max?: number }} AxisOptions
 * @typedef {object} Axis
 * @property {(value: number) => number} position from 0 at the bottom to 1 at the top. uPlot gets only these, because
 *   it draws no axis for values beyond 17 digits.
 * @property {number[]} ticks
 * @property {string[]} labels one for each tick
 * @property {string[]} warnings sentences about values that the axis hides, and options that it ignores
 */

const NAME_LENGTH_MAX = 12; // characters of a state or a unit
const STATE_MARGIN = 0.1; // of the height
const ROUNDING = 1e-9; // of a grid step; a smaller excess is an error of binary arithmetic
const DECADES_LABELLED_MAX = 6;
/** The position of a value that has no logarithm. A line to it leaves the plot almost vertically. */
const FAR = 1000;

/** @param {string} name */
const shortened = name =>
  readable([...name].length > NAME_LENGTH_MAX ? `${[...name].slice(0, NAME_LENGTH_MAX - 1).join("")}…` : name);

/**
 * @param {import("./line.js").Line[]} lines at least one, all with the same unit and states
 * @param {AxisOptions} [options]
 * @returns {Axis}
 */
export function valueAxis(lines, options = {}) {
  const [{ states, unit }] = lines;
  if (!states.length) return numberAxis(lines, shortened(unit), options);
  /** @param {number} state */
  const position = state =>
    states.length < 2 ? 0.5 : STATE_MARGIN + ((1 - 2 * STATE_MARGIN) * state) / (states.length - 1);
  return { position, ticks: [...states.keys()], labels: states.map(shortened), warnings: [] };
}

/**
 * @param {import("./line.js").Line[]} lines
 * @param {string} unit
 * @param {AxisOptions} options
 * @returns {Axis}
 */
function numberAxis(lines, unit, { log = false, min, max }) {
  const points = lines.flatMap(line => line.points);
  const warnings = [];
  const fits = /** @param {number} value */ value => !log || value > 0;
  if ((min ?? -Infinity) >= (max ?? Infinity) || !fits(min ?? 1) || !fits(max ?? 1)) {
    warnings.push(`The axis limits are ignored: the minimum must be ${log ? "above 0 and " : ""}below the maximum.`);
    min = max = undefined;
  }
  if (points.some(point => !fits(point.min))) warnings.push("A logarithmic axis cannot show the values of 0 or less.");
  const values = points.flatMap(point => [point.min, point.mean, point.max]).filter(fits);
  const shown = values.filter(value => value >= (min ?? value) && value <= (max ?? value));
  if (shown.length < values.length) warnings.push("Some values are outside the axis limits.");
  const limits = [min, max].filter(limit => limit !== undefined);
  if (!values.length && !limits.length) return { position: () => -FAR, ticks: [], labels: [], warnings };

  // An automatic axis includes the limits of the value rules.
  const rules = lines.flatMap(line => line.limits ?? []).map(limit => limit.value);
  const included = rules.filter(value => fits(value) && value >= (min ?? value) && value <= (max ?? value));
  const range = extremes([...shown, ...limits, ...included].map(value => ({ min: value, max: value })));
  const grid = log ? logarithmicGrid(range) : linearGrid(range);
  const [bottom, top] = [min ?? grid[0], max ?? grid[grid.length - 1]];
  // The difference of two halves cannot overflow.
  const scale = log ? Math.log10 : /** @param {number} value */ value => value / 2;
  /** @param {number} value */
  const position = value => {
    const fraction = (scale(value) - scale(bottom)) / (scale(top) - scale(bottom)) || 0;
    return fits(value) ? Math.min(Math.max(fraction, -FAR), FAR) : -FAR;
  };
  // Both ends have a label, which must not collide with the next one.
  const ticks = [bottom, ...grid.filter(value => Math.abs(position(value) - 0.5) < 0.43), top];
  return { position, ticks, labels: ticks.map(tick => `${exact(tick)} ${unit}`.trim()), warnings };
}

/**
 * A few round values that enclose a range, which may be negative or nearly constant.
 * @param {number[]} range
 */
function linearGrid([least, most]) {
  const padding = most - least > Math.abs(most) * 1e-12 ? 0 : Math.abs(most) / 100 || 1;
  const rough = (most - least + 2 * padding) / 4;
  const step = [1, 2, 5, 10].map(n => n * 10 ** Math.floor(Math.log10(rough))).find(n => n >= rough) ?? NaN;
  const first = Math.floor((least - padding) / step + ROUNDING);
  const last = Math.ceil((most + padding) / step - ROUNDING);
  if (!Number.isFinite((last - first) * step)) return [least, most]; // the range overflows
  return Array.from({ length: last - first + 1 }, (_, i) => (first + i) * step);
}

/**
 * A few round values that enclose a positive range: powers of ten, or finer values for a narrow range.
 * @param {number[]} range
 */
function logarithmicGrid([least, most]) {
  if (most < 3 * least) return linearGrid([least, most]);
  const [first, last] = [Math.floor(Math.log10(least)), Math.ceil(Math.log10(most))];
  const stride = Math.ceil((last - first) / DECADES_LABELLED_MAX);
  const exponents = Array.from({ length: Math.ceil((last - first) / stride) + 1 }, (_, i) => first + i * stride);
  const digits = most < 50 * least ? [1, 2, 5] : [1];
  const grid = exponents.flatMap(exponent => digits.map(n => Number(`${n}e${exponent}`)));
  const enclosing = grid.filter((_, i) => (grid[i + 1] ?? Infinity) > least && (grid[i - 1] ?? 0) < most);
  return enclosing.every(value => value > 0 && value < Infinity) ? enclosing : [least, most];
}
