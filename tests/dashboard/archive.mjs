// Mock responses of the routes that read the archive: a year of readings, one every ten minutes.

const [MINUTE_MS, DAY_MS] = [60000, 86400000];
const INTERVAL_MS = 10 * MINUTE_MS;
const NOW_MS = Math.floor(Date.now() / INTERVAL_MS) * INTERVAL_MS;

/** @param {number} days */
export const daysAgo = days => NOW_MS - days * DAY_MS;

export const [FREEZER, ROOM, PRESSURE] = ["lab/room1/freezer", "lab/room2/climate", "retired/pressure"];
export const [HEATER, VACUUM, NEW] = ["lab/heater", "lab/vacuum", "lab/new"];
export const MARKUP = `"'><img src=x onerror=alert(1)>&=?%2F é`;
export const SPIKE = { time_ms: daysAgo(150), celsius: -41.5 };
const GAP = { from_ms: daysAgo(100), to_ms: daysAgo(90), reason: "disk_budget", is_final: true };
/** No filter has recorded the heater in this period. */
const UNARCHIVED = { from_ms: daysAgo(60), to_ms: daysAgo(50) };
/** The heater's states by the days since it reported them. It flickers once, within one step of a year. */
const SWITCHES = new Map([[300, 1], [250, 0], [200, 1], [200 - 1 / 144, 0], [150, 1], [70, 0], [20, 1]]
  .map(([days, state]) => [Math.round(daysAgo(days)), state]));

/** @type {Record<string, (time: number) => Record<string, number> | null>} the fields of each topic's readings */
const TOPICS = {
  [FREEZER]: time => ({ celsius: time === SPIKE.time_ms ? SPIKE.celsius : -80, boot: 70091588971726 }),
  [ROOM]: time => (time > daysAgo(220) && time < daysAgo(200) ? null : { celsius: 21, "air.0": 45 }),
  [PRESSURE]: time => (time < daysAgo(300) ? { "": 101300 } : null),
  [HEATER]: time => (SWITCHES.has(time) ? { "": Number(SWITCHES.get(time)) } : null),
  [VACUUM]: time => ({ "": time === SPIKE.time_ms ? 0 : time < daysAgo(200) ? 1000 : time < daysAgo(50) ? 1 : 0.001 }),
  [NEW]: time => (time >= NOW_MS - 2 * INTERVAL_MS ? { "": 1 } : null),
  [MARKUP]: () => ({ [MARKUP]: 1e19 }),
};

export class Archive {
  /** @type {{ status: number, error: string } | null} the answer to every request */
  refusal = null;
  /** @type {string[]} */
  warnings = [];
  topics = Object.keys(TOPICS);
  /** @type {import("quorate-api").Schemas["ArchiveStatus"]} */
  status = {
    policy: { filters: [{ filter: "lab/#", keep_s: 400 * 86400, added_ms: daysAgo(365), since_ms: daysAgo(365) }] },
    copies: [
      { node: 1, status: { readings: 210240, bytes: 12 << 20, budget_bytes: 256 << 20, days_left: 812 } },
      { node: 2, status: null },
    ],
  };
  /** Whether a copy can confirm that it has all readings. */
  isConfirmed = true;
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
      const topics = this.topics.filter(topic => topic.includes(query.get("search") ?? ""));
      return response.end(JSON.stringify({ topics, total: topics.length }));
    }
    if (route === "plot") return this.isStalled || response.end(JSON.stringify({ ...plot(query), warnings: this.warnings }));
    if (!this.isConfirmed && !query.has("partial")) {
      const advice = "try again later, or accept that with `partial=true` (for `quorate export`: --partial)";
      return response.writeHead(503).end(JSON.stringify({ error: `this copy may lack readings; ${advice}` }));
    }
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
    const point = steps.get(step) ?? { time_ms, first: value, min: value, max: value, mean: 0, count: 0 };
    const [min, max, count] = [Math.min(point.min, value), Math.max(point.max, value), point.count + 1];
    const mean = point.mean + (value - point.mean) / count;
    steps.set(step, { ...point, last_ms: time_ms, last: value, min, max, count, mean });
  }
  const gaps = GAP.from_ms < until_ms && GAP.to_ms >= since_ms ? [GAP] : [];
  const topic = query.get("topic");
  const first_state = [...SWITCHES].findLast(([time]) => time < since_ms)?.[1];
  const unarchived = UNARCHIVED.from_ms < until_ms && UNARCHIVED.to_ms >= since_ms ? [UNARCHIVED] : [];
  const scale = topic === HEATER ? { states: ["OFF", "ON"], first_state, unarchived } : { states: [], unarchived: [] };
  const [unit, points] = [topic === VACUUM ? "mbar" : "", [...steps.values()]];
  return { since_ms, until_ms, step_ms, fields: Object.keys(fields), unit, ...scale, points, gaps };
}
