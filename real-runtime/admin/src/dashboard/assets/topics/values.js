// Puts the samples of one field on one scale. The node has read them from the payloads.

/** @typedef {import("quorate-api").Schemas["LiveSample"]} Sample */

/** As in the History view, a field with more different words has messages, and no states. */
const STATES_MAX = 16;

/**
 * The points of `samples`, and the number of samples that do not fit their scale.
 * @param {Sample[]} samples
 */
export function onOneScale(samples) {
  const numbers = samples.filter(sample => typeof sample.number === "number");
  // A word such as `error` does not outvote the numbers, however often it comes.
  const hasStates = !numbers.length || samples.filter(sample => sample.pair.length).length > numbers.length;
  const { level, unit, states } = hasStates ? stateScale() : numberScale(numbers);
  /** @type {Map<number, import("../plot/line.js").Point>} */
  const points = new Map();
  let omitted = 0;
  for (const sample of samples) {
    const { time_ms } = sample;
    const last = level(sample);
    if (last === null) {
      omitted++;
      continue;
    }
    // The elements of an array have the same time.
    const { first = last, min = last, max = last, mean = 0, count = 0 } = points.get(time_ms) ?? {};
    const summary = { min: Math.min(min, last), max: Math.max(max, last), mean: mean + (last - mean) / (count + 1) };
    points.set(time_ms, { time_ms, last_ms: time_ms, first, last, ...summary, count: count + 1 });
  }
  return { points: [...points.values()].sort((a, b) => a.time_ms - b.time_ms), unit, states, omitted };
}

/** @typedef {{ level: (sample: Sample) => number | null, unit: string, states: string[] }} Scale */

/**
 * @param {Sample[]} numbers at least one
 * @returns {Scale}
 */
function numberScale(numbers) {
  // Devices often omit the unit of a zero.
  const isBareZero = /** @param {Sample} sample */ sample => sample.number === 0 && !sample.unit;
  const first = numbers.find(sample => !isBareZero(sample)) ?? numbers[0];
  /** @param {Sample} sample */
  const level = sample => {
    if (typeof sample.number !== "number" || (sample.base_unit !== first.base_unit && !isBareZero(sample))) return null;
    const value = sample.number * 10 ** (sample.exponent - first.exponent);
    return Number.isFinite(value) ? value : null;
  };
  return { level, unit: first.unit, states: [] };
}

/** @returns {Scale} its states grow as `level` meets them */
function stateScale() {
  /** @type {string[]} */
  const states = [];
  /** @param {Sample} sample */
  const level = ({ state, pair }) => {
    if (typeof state !== "string") return null;
    if (!states.length) states.push(...pair);
    const index = states.findIndex(known => known.toLowerCase() === state.toLowerCase());
    if (index >= 0) return index;
    return states.length < STATES_MAX ? states.push(state) - 1 : null;
  };
  return { level, unit: "", states };
}
