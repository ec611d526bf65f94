// The periods without readings: the archive's gaps, and the silences of a topic.

import { make } from "../dom.js";
import { fullMoment, plural } from "../numbers.js";

/**
 * @typedef {import("quorate-api").Schemas["ArchiveGap"]} Gap
 * @typedef {import("quorate-api").Schemas["Plot"]} Plot
 */

/** A pause is a silence if it is this many times the usual interval between readings. */
const SILENT_INTERVALS = 4;
/** The usual interval is the median of this many on each side, so that it follows a change of the rate. */
const NEIGHBOURS = 5;
/** A longer list of gaps starts folded. */
const UNFOLDED_MAX = 2;
/** A gap that reaches this time has no end yet. */
const OPEN_END_MS = Date.UTC(9999, 0);

/** @type {Record<Gap["reason"], string>} */
const CAUSES = {
  starting: "the archive was starting",
  no_copy: "the copy of that time is missing",
  not_subscribed: "a filter was added while the node was away",
  session_lost: "the archive's queue was deleted",
  restored: "an older state was restored",
  queue_full: "the archive's queue was full",
  wrong_clock: "readings were stamped by a wrong clock, and had expired on arrival",
  disk_budget: "the archive had reached its disk budget",
  missed_import: "the readings of an import are missing",
  damaged: "the archive's file was damaged",
};

/** @param {Gap} gap its reason is unknown if it comes from a newer member */
const cause = ({ reason }) => CAUSES[reason] ?? reason;

/**
 * Splits the points of a plot at each silence and gap, which no line may cross.
 * @param {Plot} plot
 */
export function segments({ points, step_ms, gaps }) {
  const pauses = points.slice(1).map((point, i) => point.time_ms - points[i].time_ms);
  const intervals = pauses.map((pause, i) => pause / points[i].count);
  /** @param {number} i the pause after this point */
  const isBreak = i => {
    if (gaps.some(gap => gap.from_ms > points[i].time_ms && gap.to_ms < points[i + 1].time_ms)) return true;
    const around = [...intervals.slice(Math.max(i - NEIGHBOURS, 0), i), ...intervals.slice(i + 1, i + 1 + NEIGHBOURS)];
    const usual = around.sort((a, b) => a - b)[around.length >> 1] ?? 0;
    // A point has the time of its first reading, so those of adjacent steps can be two steps apart.
    return pauses[i] > Math.max(2 * step_ms, SILENT_INTERVALS * usual);
  };
  const starts = [...points.keys()].filter(i => i === 0 || isBreak(i - 1));
  return starts.map((start, i) => points.slice(start, starts[i + 1]));
}

/**
 * The distinct gaps of several plots, in the order of time.
 * @param {Plot[]} plots
 */
export function gapsOf(plots) {
  const gaps = new Map(plots.flatMap(plot => plot.gaps).map(gap => [`${gap.from_ms} ${gap.reason}`, gap]));
  return [...gaps.values()].sort((a, b) => a.from_ms - b.from_ms);
}

/**
 * @param {Gap} gap
 * @returns {import("../timeplot.js").Shade}
 */
export const shade = gap => ({ since_ms: gap.from_ms, until_ms: gap.to_ms + 1, label: cause(gap) });

/**
 * Lists the times and causes of `gaps`, because a narrow shade has no room for its label.
 * @param {Gap[]} gaps
 * @returns {HTMLElement}
 */
export function gapList(gaps) {
  const items = gaps.map(gap => {
    const from = gap.from_ms > 0 ? fullMoment(gap.from_ms) : "The beginning";
    const to = gap.to_ms < OPEN_END_MS ? fullMoment(gap.to_ms) : "now";
    return make("li", `${from} to ${to}: ${cause(gap)}.`, !gap.is_final && " Another copy may have the readings.");
  });
  const summary = make("summary", make("i"), `Readings can be missing in ${plural(gaps.length, "gap")} of the archive`);
  return make("details", { class: "gaps", open: gaps.length <= UNFOLDED_MAX }, summary, make("ul", ...items));
}
