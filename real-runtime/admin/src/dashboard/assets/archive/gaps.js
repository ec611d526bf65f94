// The periods in which the archive lacks readings: its gaps, and the times when no filter recorded a topic.

import { make, untrusted } from "../dom.js";
import { fullMoment, plural } from "../numbers.js";

/**
 * @typedef {import("quorate-api").Schemas["ArchiveGap"]} Gap
 * @typedef {import("../plot/line.js").Interval} Interval
 * @typedef {import("../plot/paint.js").Shade} Shade
 */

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

/** @param {Interval} interval */
const describeTimes = ({ from_ms, to_ms }) =>
  `${from_ms > 0 ? fullMoment(from_ms) : "The beginning"} to ${to_ms < OPEN_END_MS ? fullMoment(to_ms) : "now"}`;

/**
 * The distinct gaps of several answers, in the order of time.
 * @param {{ gaps: Gap[] }[]} answers
 */
export function gapsOf(answers) {
  const gaps = new Map(answers.flatMap(answer => answer.gaps).map(gap => [`${gap.from_ms} ${gap.reason}`, gap]));
  return [...gaps.values()].sort((a, b) => a.from_ms - b.from_ms);
}

/**
 * @param {Gap[]} gaps
 * @param {Interval[]} unarchived
 * @returns {Shade[]}
 */
export const shadesOf = (gaps, unarchived) => [
  ...unarchived.map(period => ({ ...period, label: "not archived", isHatched: true })),
  ...gaps.map(gap => ({ ...gap, label: cause(gap) })),
];

/**
 * Lists the times and causes of `gaps`, because a narrow shade has no room for its label.
 * @param {Gap[]} gaps
 * @param {number} until_ms the end of the plotted range
 * @returns {HTMLElement}
 */
export function gapList(gaps, until_ms) {
  const items = gaps.map(gap =>
    make(
      "li",
      `${describeTimes(gap)}: ${cause(gap)}.`,
      gap.from_ms >= until_ms && " This is after the range, so it affects only readings that were sent late.",
      !gap.is_final && " Another copy may have the readings.",
    ),
  );
  const summary = make("summary", make("i"), `Readings can be missing in ${plural(gaps.length, "gap")} of the archive`);
  return make("details", { class: "gaps", open: gaps.length <= UNFOLDED_MAX }, summary, make("ul", ...items));
}

/**
 * @param {(Interval & { topic: string })[]} periods
 * @returns {HTMLElement}
 */
export function unarchivedList(periods) {
  /** @type {Map<string, Set<string>>} */
  const topics = new Map();
  for (const period of periods.toSorted((a, b) => a.from_ms - b.from_ms)) {
    const times = describeTimes(period);
    topics.set(times, (topics.get(times) ?? new Set()).add(period.topic));
  }
  const items = [...topics].map(([times, names]) => make("li", `${times}: `, untrusted([...names].join(", "))));
  const summary = make("summary", make("i"), `Not archived: ${plural(items.length, "period")} without a filter`);
  return make("details", { class: "gaps unarchived" }, summary, make("ul", ...items));
}
