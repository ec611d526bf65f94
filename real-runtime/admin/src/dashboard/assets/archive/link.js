// The state of the History view, which is the fragment of the page's URL:
//
//   #history?topic=TOPIC&field=FIELD&topic=TOPIC&range=yesterday
//   #history?topic=TOPIC&since=2027-01-31T08:00:00.000Z&until=2027-01-31T09:00:00.000Z&overlay=true
//
// A `field` belongs to the `topic` before it. The empty field is the whole payload.

/**
 * @typedef {import("../timeplot.js").Period} Period
 * @typedef {{ topic: string, field: string | null }} Source a null field stands for the measured value
 * @typedef {{ range?: string, since?: string, until?: string }} Times a preset, or times as in an export
 * @typedef {{ sources: Source[], times: Times, overlay: boolean }} Link
 */

export const VIEW = "#history";
/** The style sheet has this many colours for lines. */
export const SOURCES_MAX = 8;
export const SPAN_MIN_MS = 100;

const LATEST_MS = Date.UTC(9999, 0);

/** @param {number} days the start of the day that is this far from today, in the browser's time zone */
function midnight(days) {
  const now = new Date();
  return new Date(now.getFullYear(), now.getMonth(), now.getDate() + days).toISOString();
}

/** @type {(since?: string, until?: string) => Times} */
const between = (since, until) => ({ since, until });

/** The presets by name. The node evaluates ages, because its clock has dated the readings. */
export const PRESETS = new Map([
  ["hour", () => between("1h", "now")],
  ["day", () => between("24h", "now")],
  ["yesterday", () => between(midnight(-1), midnight(0))],
  ["week", () => between("7d", "now")],
  ["month", () => between("30d", "now")],
  ["year", () => between("365d", "now")],
  ["all", () => between()],
]);

/**
 * The parameters `since` and `until` of a query.
 * @param {Times} times
 */
export const resolve = times => PRESETS.get(times.range ?? "")?.() ?? times;

/**
 * Fixed times for a period, within the years that the node accepts.
 * @param {Period} period
 */
export function fixedTimes({ since_ms, until_ms }) {
  const start = Math.min(Math.max(Math.floor(since_ms), 0), LATEST_MS);
  const end = Math.max(Math.min(Math.ceil(until_ms), LATEST_MS), start + SPAN_MIN_MS);
  return { since: new Date(start).toISOString(), until: new Date(end).toISOString() };
}

/**
 * @param {string} fragment
 * @returns {Link}
 */
export function parseLink(fragment) {
  const parameters = new URLSearchParams(fragment.slice(VIEW.length));
  /** @type {Source[]} */
  const sources = [];
  for (const [name, value] of parameters) {
    if (name === "topic") sources.push({ topic: value, field: null });
    if (name === "field" && sources.length) sources[sources.length - 1].field = value;
  }
  const [range, since, until] = ["range", "since", "until"].map(name => parameters.get(name) || undefined);
  const times = since || until ? { since, until } : { range: PRESETS.has(range ?? "") ? range : "day" };
  return { sources: sources.slice(0, SOURCES_MAX), times, overlay: parameters.get("overlay") === "true" };
}

/** @param {Link} link */
export function formatLink({ sources, times, overlay }) {
  const parameters = new URLSearchParams();
  for (const { topic, field } of sources) {
    parameters.append("topic", topic);
    if (field !== null) parameters.append("field", field);
  }
  for (const [name, value] of Object.entries(times)) if (value) parameters.append(name, value);
  if (overlay) parameters.append("overlay", "true");
  // A fragment may contain slashes and colons, which keep it readable.
  return `${VIEW}?${parameters}`.replace(/%2F|%3A/g, decodeURIComponent);
}

/**
 * Opens the history of a topic.
 * @param {string} topic
 * @param {string} path a field of the live plot, such as `axes[0]` or `["pm2.5"]`
 * @param {string} range a preset
 */
export function openHistory(topic, path, range) {
  // The archive joins all keys and indices with dots.
  const keys = [...path.matchAll(/\[("(?:[^"\\]|\\.)*"|\d+)\]|[^.[]+/g)];
  const field = keys.map(([plain, bracketed]) => (bracketed ? JSON.parse(bracketed) : plain)).join(".");
  location.hash = formatLink({ sources: [{ topic, field: field || null }], times: { range }, overlay: false });
}
