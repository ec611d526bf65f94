// Rates and latency percentiles over time. The last minutes are derived from the cumulative counters in
// successive responses of `api/v1/cluster`. Earlier samples come from the node's coarser history.

import { fetchJson } from "./api.js";

const LIVE_MS = 5 * 60 * 1000;
const RATE_WINDOW_MS = 5000; // per-node rates are averaged over this time, to keep them readable
const GAP_MS = 5000; // reports that are further apart yield no sample
const PAUSE_MS = 15000; // a longer pause between responses discards the live samples
export const HISTOGRAMS = ["acknowledged", "delivered", "replicated", "synced"]; // the histograms of a report

/** The history of the last hour. */
export class History {
  constructor() {
    this.reports = new Map(); // each node's latest reports, oldest first
    this.live = [];
    this.stored = [];
  }

  /** The cluster-wide samples, oldest first. A sample's `gapMs` is the longest distance to its predecessor without a gap. */
  get samples() {
    const start = this.live[0]?.time ?? Infinity;
    const stored = this.stored.filter(sample => sample.time < start);
    // The first live sample continues the line of the stored samples.
    return [...stored, ...this.live.map((sample, i) => (i ? sample : { ...sample, gapMs: stored.at(-1)?.gapMs ?? GAP_MS }))];
  }

  /** Fetches the node's history. */
  async refresh() {
    const { interval_ms, samples } = await fetchJson("history");
    this.stored = samples.map(sample => ({ ...sample, time: sample.time_ms, gapMs: interval_ms * 2.5 }));
  }

  add(response) {
    const steps = [];
    for (const { node, report, isUp } of response.nodes) {
      if (!report || !isUp) {
        this.reports.delete(node);
        continue;
      }
      const kept = this.reports.get(node) ?? [];
      const before = kept.at(-1);
      if (before && report.time_ms <= before.time_ms) continue; // the same report again
      if (before && report.uptime_s < before.uptime_s)
        kept.length = 0; // the node restarted, so its counters were reset
      else if (before && report.time_ms - before.time_ms <= GAP_MS) steps.push([before, report]);
      kept.push(report);
      while (kept.length > 2 && report.time_ms - kept[0].time_ms > RATE_WINDOW_MS) kept.shift();
      this.reports.set(node, kept);
    }
    // The node's history covers the time for which the page was hidden.
    if (response.time_ms - this.live.at(-1)?.time > PAUSE_MS) this.live = [];
    if (steps.length) this.live.push({ time: response.time_ms, gapMs: GAP_MS, ...aggregate(steps) });
    while (response.time_ms - this.live[0]?.time > LIVE_MS) this.live.shift();
  }

  /** A node's messages per second and CPU usage in cores; undefined until there are two reports. */
  load(node) {
    const kept = this.reports.get(node) ?? [];
    const first = kept[0];
    const last = kept.at(-1);
    if (kept.length < 2) return {};
    const seconds = (last.time_ms - first.time_ms) / 1000;
    const messages = report => report.counters?.messages_received + report.counters?.messages_sent;
    return {
      messages: (messages(last) - messages(first)) / seconds,
      cpu: (last.cpu_ms - first.cpu_ms) / 1000 / seconds,
    };
  }
}

/** Sums the changes between two consecutive reports of each node into one sample. */
function aggregate(steps) {
  const perSecond = read => {
    const rates = steps.map(([before, after]) => {
      const grown = Math.max((read(after) ?? 0) - (read(before) ?? 0), 0);
      return (grown * 1000) / (after.time_ms - before.time_ms);
    });
    return rates.reduce((sum, rate) => sum + rate, 0);
  };
  const all = histogram => histogram?.counts?.reduce((sum, count) => sum + count, 0);
  const sample = {
    received: perSecond(report => report.counters?.messages_received),
    sent: perSecond(report => report.counters?.messages_sent),
    dropped: perSecond(report => report.counters?.messages_dropped),
    acknowledgements: perSecond(report => all(report.latency?.acknowledged)),
  };
  for (const kind of HISTOGRAMS) {
    // The count per upper bucket bound. Nodes of other versions may use different bounds.
    const buckets = new Map();
    for (const [before, after] of steps) {
      const { bounds_us = [], counts = [] } = after.latency?.[kind] ?? {};
      const earlier = before.latency?.[kind]?.counts ?? [];
      counts.forEach((count, i) => {
        const bound = bounds_us[i] ?? Infinity;
        buckets.set(bound, (buckets.get(bound) ?? 0) + Math.max(count - (earlier[i] ?? 0), 0));
      });
    }
    const sorted = [...buckets].sort(([a], [b]) => a - b);
    sample[kind] = { p50: quantile(sorted, 0.5), p99: quantile(sorted, 0.99) };
  }
  return sample;
}

/** A quantile in microseconds, interpolated linearly within its bucket; null for an empty histogram. */
export function quantile(buckets, part) {
  const total = buckets.reduce((sum, [, count]) => sum + count, 0);
  let rest = total * part;
  let lower = 0;
  if (!total) return null;
  for (const [bound, count] of buckets) {
    if (count && rest <= count) return bound === Infinity ? lower : lower + ((bound - lower) * rest) / count;
    rest -= count;
    if (bound !== Infinity) lower = bound;
  }
  return lower;
}
