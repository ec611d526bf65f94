// Mock responses of the routes that read the archive: a year of readings, one every ten minutes.

const [MINUTE_MS, DAY_MS] = [60000, 86400000];
const INTERVAL_MS = 10 * MINUTE_MS;
const NOW_MS = Math.floor(Date.now() / INTERVAL_MS) * INTERVAL_MS;

/** @param {number} days */
export const daysAgo = days => NOW_MS - days * DAY_MS;

export const [FREEZER, ROOM, PRESSURE] = ["lab/room1/freezer", "lab/room2/climate", "retired/pressure"];
export const MARKUP = `"'><img src=x onerror=alert(1)>&=?%2F é`;
export const SPIKE = { time_ms: daysAgo(150), celsius: -41.5 };
const GAP = { from_ms: daysAgo(100), to_ms: daysAgo(90), reason: "disk_budget", is_final: true };

/** @type {Record<string, (time: number) => Record<string, number> | null>} the fields of each topic's readings */
const TOPICS = {
  [FREEZER]: time => ({ boot: 70091588971726, celsius: time === SPIKE.time_ms ? SPIKE.celsius : -80 }),
  [ROOM]: time => (time > daysAgo(220) && time < daysAgo(200) ? null : { celsius: 21, "air.0": 45 }),
  [PRESSURE]: time => (time < daysAgo(300) ? { "": 101300 } : null),
  [MARKUP]: () => ({ [MARKUP]: 1e19 }),
};

export class Archive {
  /** @type {{ status: number, error: string } | null} the answer to every request */
  refusal = null;
  /** @type {string[]} */
  warnings = [];
  /** Whether plots get no answer. */
  isStalled = false;
  /** Whether a download ends before its last chunk. */
  interruptsDownloads = false;
  /** @type {Set<URLSearchParams>} the requests that are still connected */
  pending = new Set();

  /**
   * @param {string} route
   * @param {URLSearchParams} query
   * @param {import("node:http").ServerResponse} response
   */
  answer(route, query, response) {
    this.pending.add(query);
    response.on("close", () => this.pending.delete(query));
    if (this.refusal) return response.writeHead(this.refusal.status).end(JSON.stringify(this.refusal));
    if (route === "topics") {
      const topics = Object.keys(TOPICS).filter(topic => topic.includes(query.get("search") ?? ""));
      return response.end(JSON.stringify({ topics, total: topics.length }));
    }
    if (route === "plot") return this.isStalled || response.end(JSON.stringify({ ...plot(query), warnings: this.warnings }));
    if (route === "gaps") return response.end(JSON.stringify({ gaps: plot(query).gaps }));
    // The file is its own query, which tests can then inspect.
    response.write(`${query}`, () => (this.interruptsDownloads ? response.destroy() : response.end()));
  }
}

/** @param {string} text */
function parseTime(text) {
  const [, amount, unit] = text.match(/^(\d+)([hd])$/) ?? [];
  if (unit) return Date.now() - Number(amount) * (unit === "h" ? 60 * MINUTE_MS : DAY_MS);
  return text === "now" ? Date.now() : Date.parse(text);
}

/** @param {URLSearchParams} query */
function plot(query) {
  const [since_ms, until_ms] = [parseTime(query.get("since") ?? "366d"), parseTime(query.get("until") ?? "now")];
  const step_ms = Math.ceil((until_ms - since_ms) / Number(query.get("steps") ?? 1000));
  const field = query.get("field");
  /** @type {Map<number, import("quorate-api").Schemas["PlotPoint"]>} */
  const steps = new Map();
  let fields = {};
  for (let time_ms = daysAgo(365); time_ms <= NOW_MS; time_ms += INTERVAL_MS) {
    if (time_ms < since_ms || time_ms >= until_ms || (time_ms >= GAP.from_ms && time_ms <= GAP.to_ms)) continue;
    const reading = TOPICS[query.get("topic") ?? ""]?.(time_ms);
    fields = reading ?? fields;
    const value = field === null ? undefined : reading?.[field];
    if (value === undefined) continue;
    const step = Math.floor((time_ms - since_ms) / step_ms);
    const point = steps.get(step) ?? { time_ms, min: value, max: value, mean: 0, count: 0 };
    const [min, max, count] = [Math.min(point.min, value), Math.max(point.max, value), point.count + 1];
    steps.set(step, { ...point, min, max, count, mean: point.mean + (value - point.mean) / count });
  }
  const gaps = GAP.from_ms < until_ms && GAP.to_ms >= since_ms ? [GAP] : [];
  return { since_ms, until_ms, step_ms, fields: Object.keys(fields), points: [...steps.values()], gaps };
}
