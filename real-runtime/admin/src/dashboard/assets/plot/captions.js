// Describes the values of a plot in words, with their unit or as states.

import { readable } from "../dom.js";
import { exact } from "../numbers.js";

/**
 * @typedef {import("./line.js").Point} Point
 * @typedef {import("./line.js").Values} Values
 */

/** @param {{ min: number, max: number }[]} points */
export const extremes = points => [
  points.reduce((least, point) => Math.min(least, point.min), Infinity),
  points.reduce((most, point) => Math.max(most, point.max), -Infinity),
];

/**
 * @param {Values} values
 * @param {number} value
 */
export const describeValue = ({ states, unit }, value) => readable(states[value] ?? `${exact(value)} ${unit}`.trim());

/**
 * The lowest and highest number. States have no order, so they give the empty string.
 * @param {Values} values
 * @param {Point[]} points at least one
 */
export function describeExtremes(values, points = values.points) {
  const [least, most] = extremes(points).map(value => describeValue(values, value));
  return values.states.length ? "" : `min ${least} · max ${most}`;
}

/**
 * @param {Values} values
 * @param {Point} point
 */
export function describePoint(values, point) {
  const [min, max, last] = [point.min, point.max, point.last].map(value => describeValue(values, value));
  if (point.min === point.max) return min;
  if (values.states.length) return `${min} and ${max}, ending with ${last}`;
  return `mean ${describeValue(values, Number(point.mean.toPrecision(6)))} · ${describeExtremes(values, [point])}`;
}

/**
 * The point that a cursor selects: the closest number, or the state that was reported last.
 * @param {Values} values
 * @param {number} time_ms
 * @returns {Point | undefined}
 */
export function pointAt({ points, states }, time_ms) {
  const [before, after] = [points.findLast(it => it.time_ms <= time_ms), points.find(it => it.time_ms > time_ms)];
  if (states.length) return before;
  return !before || (after && after.time_ms - time_ms < time_ms - before.last_ms) ? after : before;
}
