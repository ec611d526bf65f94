// Paints lines, limits and shaded periods on the canvas of a chart.

import { readable } from "../dom.js";
import uPlot from "../vendor/uplot/uPlot.esm.js";

/**
 * @typedef {import("./line.js").Interval & { label: string, isHatched?: boolean }} Shade
 */

export const FONT = "11px system-ui, sans-serif";
// All lengths are in pixels.
const DOT_RADIUS = 2;
/** With less room for each point, only isolated points get a dot. */
const DOT_SPACING_MIN = 6;
const SHADE_WIDTH_MIN = 3;
const HATCH_SPACING = 8;
const DASH = 6;

/** @param {string} name a custom property of the style sheet, whose value has the form `#rrggbb` */
export const colour = name => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();

/**
 * @param {uPlot} chart
 * @param {import("./line.js").Line} line
 * @param {import("./axis.js").Axis} axis
 */
export function paintLine(chart, { segments, points, states, colour: index }, { position }) {
  const { ctx, bbox } = chart;
  const [ink, radius] = [colour(`line-${index}`), DOT_RADIUS * uPlot.pxRatio];
  const x = /** @param {number} time_ms */ time_ms => chart.valToPos(time_ms, "x", true);
  const y = /** @param {number} value */ value => chart.valToPos(position(value), "y", true);
  const [band, means, dots] = [new Path2D(), new Path2D(), new Path2D()];
  /** @type {(path: Path2D, corners: number[][]) => void} */
  const trace = (path, corners) =>
    corners.forEach(([time_ms, value], i) => path[i ? "lineTo" : "moveTo"](x(time_ms), y(value)));
  /** @type {(time_ms: number, value: number) => void} */
  const dot = (time_ms, value) => {
    dots.moveTo(x(time_ms), y(value));
    dots.arc(x(time_ms), y(value), radius, 0, 2 * Math.PI);
  };
  for (const segment of segments) {
    const edge = /** @param {"min" | "mean" | "max"} name */ name => segment.map(it => [it.time_ms, it[name]]);
    trace(band, [...edge("max"), ...edge("min").reverse()]);
    band.closePath();
    trace(means, edge("mean"));
    const last = segment[segment.length - 1];
    if (x(last.time_ms) - x(segment[0].time_ms) < 2 * radius) dot(last.time_ms, last.mean);
  }
  if (points.length * DOT_SPACING_MIN * uPlot.pxRatio < bbox.width)
    for (const point of points) dot(point.time_ms, states.length ? point.first : point.mean);

  ctx.save();
  ctx.beginPath();
  ctx.rect(bbox.left - radius, bbox.top - radius, bbox.width + 2 * radius, bbox.height + 2 * radius);
  ctx.clip();
  Object.assign(ctx, { fillStyle: `${ink}40`, strokeStyle: `${ink}80`, lineWidth: uPlot.pxRatio, lineJoin: "round" });
  ctx.fill(band);
  // The band has an outline, because a spike is too narrow for its fill to be seen.
  ctx.stroke(band);
  Object.assign(ctx, { fillStyle: ink, strokeStyle: ink, lineWidth: 1.5 * uPlot.pxRatio });
  ctx.stroke(means);
  ctx.fill(dots);
  ctx.restore();
}

/**
 * Draws the limits of value rules as dashed lines.
 * @param {uPlot} chart
 * @param {import("quorate-api").Schemas["PlotLimit"][]} limits
 * @param {import("./axis.js").Axis} axis
 */
export function paintLimits(chart, limits, { position }) {
  const { ctx, bbox } = chart;
  const { pxRatio } = uPlot;
  for (const { value, label } of limits.filter(({ value }) => Math.abs(position(value) - 0.5) < 0.501)) {
    const y = chart.valToPos(position(value), "y", true);
    ctx.save();
    Object.assign(ctx, { strokeStyle: colour("bad-ink"), fillStyle: colour("bad-ink"), lineWidth: pxRatio });
    ctx.setLineDash([DASH * pxRatio, DASH * pxRatio]);
    ctx.stroke(new Path2D(`M ${bbox.left} ${y} h ${bbox.width}`));
    ctx.setLineDash([]);
    ctx.font = FONT.replace(/\d+/, size => `${Number(size) * pxRatio}`);
    // The label lies towards the middle, so that it stays inside the plot.
    const isBelow = position(value) > 0.5;
    const [text, x, offset] = [`alert: ${readable(label)}`, bbox.left + 4 * pxRatio, (isBelow ? 3 : -2) * pxRatio];
    Object.assign(ctx, { textAlign: "left", textBaseline: isBelow ? "top" : "bottom" });
    Object.assign(ctx, { strokeStyle: colour("back"), lineWidth: 3 * pxRatio, lineJoin: "round" });
    ctx.strokeText(text, x, y + offset);
    ctx.fillText(text, x, y + offset);
    ctx.restore();
  }
}

/**
 * @param {uPlot} chart
 * @param {Shade} shade
 */
export function paintShade(chart, { from_ms, to_ms, label, isHatched }) {
  const { ctx, bbox } = chart;
  const { pxRatio } = uPlot;
  const [from, to] = [from_ms, to_ms].map(time => chart.valToPos(time, "x", true));
  const [left, right] = [Math.max(from, bbox.left), Math.min(to, bbox.left + bbox.width)];
  if (right < left) return;
  ctx.save();
  ctx.beginPath();
  ctx.rect(left, bbox.top, Math.max(right - left, SHADE_WIDTH_MIN * pxRatio), bbox.height);
  ctx.fillStyle = isHatched ? `${colour("quiet")}28` : `${colour("over")}48`;
  ctx.fill();
  ctx.clip();
  if (isHatched) {
    ctx.beginPath();
    for (let x = left - bbox.height; x < right; x += HATCH_SPACING * pxRatio) {
      ctx.moveTo(x, bbox.top + bbox.height);
      ctx.lineTo(x + bbox.height, bbox.top);
    }
    Object.assign(ctx, { strokeStyle: `${colour("quiet")}70`, lineWidth: pxRatio });
    ctx.stroke();
  }
  ctx.font = FONT.replace(/\d+/, size => `${Number(size) * pxRatio}`);
  Object.assign(ctx, { fillStyle: colour(isHatched ? "ink" : "warn-ink"), textAlign: "center", textBaseline: "top" });
  if (ctx.measureText(label).width < right - left) {
    const [x, y] = [(left + right) / 2, bbox.top + 4 * pxRatio];
    // The outline keeps the hatching and the grid away from the letters.
    Object.assign(ctx, { strokeStyle: colour("back"), lineWidth: 3 * pxRatio, lineJoin: "round" });
    ctx.strokeText(label, x, y);
    ctx.fillText(label, x, y);
  }
  ctx.restore();
}
