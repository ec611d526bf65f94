// The state of the History view, which is the fragment of the page's URL:
//
//   #history?topic=TOPIC&field=FIELD&topic=TOPIC&range=yesterday
//   #history?topic=TOPIC&log=true&min=0.1&max=50&since=2027-01-31T08:00:00.000Z&until=2027-01-31T09:00:00.000Z
//   #history?topic=TOPIC&topic=TOPIC&range=week&overlay=true&arrival_time=true
//
// `field`, `log`, `min` and `max` belong to the `topic` before them. The empty field is the whole payload.

/**
 * @typedef {import("../plot/timeplot.js").Period} Period
 * @typedef {{ topic: string, field: string | null } & import("../plot/axis.js").AxisOptions} Source a null field
 *   stands for the measured value
 * @typedef {{ range?: string, since?: string, until?: string }} Times a preset, or times as in an export
 * @typedef {{ sources: Source[], times: Times, overlay?: boolean, arrivalTime?: boolean }} Link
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

/** The presets by name. The node evaluates ages, because its clock has dated the arrivals. */
export const PRESETS = new Map([
  ["recent", () => between("24h", "now")], // the plots then omit a long start without readings
  ["hour", () => between("1h", "now")],
  ["day", () => between("24h", "now")],
  ["today", () => between(midnight(0), midnight(1))],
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

/** @param {string} text an axis limit, which is automatic unless it is a number */
export const parseLimit = text => (text.trim() && Number.isFinite(Number(text)) ? Number(text) : undefined);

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
    const source = sources.at(-1);
    if (source && name === "field") source.field = value;
    if (source && name === "log") source.log = value === "true";
    if (source && (name === "min" || name === "max")) source[name] = parseLimit(value);
  }
  const [range, since, until] = ["range", "since", "until"].map(name => parameters.get(name) || undefined);
  const times = since || until ? { since, until } : { range: PRESETS.has(range ?? "") ? range : "recent" };
  const [overlay, arrivalTime] = ["overlay", "arrival_time"].map(name => parameters.get(name) === "true");
  return { sources: sources.slice(0, SOURCES_MAX), times, overlay, arrivalTime };
}

/** @param {Link} link */
export function formatLink({ sources, times, overlay, arrivalTime }) {
  const parameters = new URLSearchParams();
  for (const { topic, field, log, min, max } of sources) {
    parameters.append("topic", topic);
    if (field !== null) parameters.append("field", field);
    if (log) parameters.append("log", "true");
    if (min !== undefined) parameters.append("min", `${min}`);
    if (max !== undefined) parameters.append("max", `${max}`);
  }
  for (const [name, value] of Object.entries(times)) if (value) parameters.append(name, value);
  if (overlay) parameters.append("overlay", "true");
  if (arrivalTime) parameters.append("arrival_time", "true");
  // A fragment may contain slashes and colons, which keep it readable.
  return `${VIEW}?${parameters}`.replace(/%2F|%3A/g, decodeURIComponent);
}

/**
 * Opens the history of a topic.
 * @param {string} topic
 * @param {string} field
 * @param {string} range a preset
 */
export function openHistory(topic, field, range) {
  location.hash = formatLink({ sources: [{ topic, field: field || null }], times: { range } });
}
