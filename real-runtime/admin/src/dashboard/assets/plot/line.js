// Decides which values of a field are joined. The History view and the live plot share these rules.

/**
 * @typedef {import("quorate-api").Schemas["PlotPoint"]} Point
 * @typedef {import("quorate-api").Schemas["ArrivalPeriod"]} Interval
 * @typedef {Omit<import("quorate-api").Schemas["Plot"], "fields" | "warnings" | "gaps"> & { gaps: Interval[] }} Values
 * @typedef {{ time_ms: number, min: number, mean: number, max: number }} Vertex
 * @typedef {Values & { segments: Vertex[][], colour: number }} Line only the vertices within a segment are joined,
 *   and `unarchived` has only the periods without readings
 */

/** A pause is a silence if it is more than this many times the usual interval between readings. */
const SILENT_INTERVALS = 4;

/**
 * @param {Values} values
 * @param {number} colour
 * @param {number} [now_ms] no state holds beyond this time
 * @returns {Line}
 */
export function lineOf(values, colour, now_ms = Infinity) {
  const silence_ms = silenceThreshold(values);
  const unarchived = values.unarchived.flatMap(period => partsWithoutReadings(period, values, silence_ms));
  const interruptions = [...values.gaps, ...unarchived].sort((a, b) => a.from_ms - b.from_ms);
  const segments = values.states.length
    ? stateSegments(values, interruptions, Math.min(values.until_ms, now_ms))
    : numberSegments(values.points, interruptions, silence_ms);
  return { ...values, unarchived, segments, colour };
}

/**
 * The longest pause that is no silence. The usual interval is the median of the whole plot, because the neighbours
 * of a repeated silence are silences too.
 * @param {Values} values
 */
function silenceThreshold({ points, step_ms }) {
  const pauses = points.slice(1).map((point, i) => point.time_ms - points[i].last_ms).sort((a, b) => a - b);
  const usual = pauses.length < 2 ? 0 : pauses[(pauses.length - 1) >> 1];
  return Math.max(SILENT_INTERVALS * usual, step_ms);
}

/**
 * The parts of an unarchived period that imported or late readings do not cover.
 * @param {Interval} period
 * @param {Values} values
 * @param {number} silence_ms
 */
function partsWithoutReadings(period, { points, states, first_state, since_ms }, silence_ms) {
  const inside = points.filter(point => point.last_ms >= period.from_ms && point.time_ms <= period.to_ms);
  if (!inside.length) return [period];
  const starts = [period.from_ms, ...inside.map(point => point.last_ms)];
  const parts = starts.map((from_ms, i) => ({ from_ms, to_ms: inside[i]?.time_ms ?? period.to_ms }));
  if (!states.length) return parts.filter(part => part.to_ms - part.from_ms > silence_ms);
  // A state holds between two such readings, of which the first may precede the range.
  const isEntered = period.from_ms <= since_ms && typeof first_state === "number";
  return parts.filter((part, i) => part.from_ms < part.to_ms && (i === inside.length || (i === 0 && !isEntered)));
}

/**
 * Splits the points at each silence and interruption.
 * @param {Point[]} points
 * @param {Interval[]} interruptions
 * @param {number} silence_ms
 */
function numberSegments(points, interruptions, silence_ms) {
  /** @type {(from_ms: number, to_ms: number) => boolean} */
  const isBreak = (from_ms, to_ms) =>
    to_ms - from_ms > silence_ms || interruptions.some(it => it.from_ms >= from_ms && it.to_ms <= to_ms);
  const starts = [...points.keys()].filter(i => i === 0 || isBreak(points[i - 1].last_ms, points[i].time_ms));
  return starts.map((start, i) => points.slice(start, starts[i + 1]));
}

/**
 * Holds each state until the next reading, an interruption or `end_ms`.
 * @param {Values} values
 * @param {Interval[]} interruptions in the order of time
 * @param {number} end_ms
 */
function stateSegments({ points, first_state, since_ms }, interruptions, end_ms) {
  /** @type {(time_ms: number, ...states: number[]) => Vertex[]} */
  const at = (time_ms, ...states) => states.map(state => ({ time_ms, min: state, mean: state, max: state }));
  /** @type {Vertex[][]} */
  const segments = [];
  let current = typeof first_state === "number" ? at(since_ms, first_state) : [];
  /** @param {number} until_ms */
  const hold = until_ms => {
    const last = current.at(-1);
    if (!last) return;
    const cut = interruptions.find(it => it.to_ms > last.time_ms && it.from_ms < until_ms);
    current.push(...at(Math.max(cut?.from_ms ?? until_ms, last.time_ms), last.mean));
    if (!cut) return;
    // The state before the range is no reading of its own.
    if (segments.length || current.length > 2 || cut.from_ms > since_ms) segments.push(current);
    current = [];
  };
  for (const { time_ms, last_ms, first, last, min, max } of points) {
    hold(time_ms);
    // A step with changes becomes a bar that reaches all of its states.
    current.push(...at(time_ms, first, min, max), ...at(last_ms, max, min, last));
  }
  hold(end_ms);
  return current.length ? [...segments, current] : segments;
}
