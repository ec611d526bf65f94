// What successive answers of `api/cluster` say together: counters only grow, and their differences
// are rates.

export const WINDOW_MS = 5 * 60 * 1000;
const CALM_MS = 5000; // rates of nodes are of this time, so that they can be read
const GAP_MS = 5000; // after a longer silence the difference would be no moment's rate
export const WAYS = ["acknowledged", "delivered", "replicated", "synced"]; // the histograms of a report

/** The last minutes. `moments` are of the whole cluster, oldest first. */
export class History {
  constructor() {
    this.reports = new Map(); // node to its latest reports, oldest first
    this.moments = [];
  }

  add(answer) {
    const steps = [];
    for (const { node, report, isUp } of answer.nodes) {
      if (!report || !isUp) {
        this.reports.delete(node);
        continue;
      }
      const kept = this.reports.get(node) ?? [];
      const before = kept.at(-1);
      if (before && report.time_ms <= before.time_ms) continue; // the same report again
      if (before && report.uptime_s < before.uptime_s)
        kept.length = 0; // started anew, from 0
      else if (before && report.time_ms - before.time_ms <= GAP_MS) steps.push([before, report]);
      kept.push(report);
      while (kept.length > 2 && report.time_ms - kept[0].time_ms > CALM_MS) kept.shift();
      this.reports.set(node, kept);
    }
    if (steps.length) this.moments.push({ time: answer.time_ms, ...together(steps) });
    while (this.moments.length && answer.time_ms - this.moments[0].time > WINDOW_MS) this.moments.shift();
  }

  /** Messages a second and the part of a processor that a node uses; undefined until known. */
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

/** What all nodes did from one report to the next. */
function together(steps) {
  const perSecond = read => {
    const rates = steps.map(([before, after]) => {
      const grown = Math.max((read(after) ?? 0) - (read(before) ?? 0), 0);
      return (grown * 1000) / (after.time_ms - before.time_ms);
    });
    return rates.reduce((sum, rate) => sum + rate, 0);
  };
  const all = histogram => histogram?.counts?.reduce((sum, count) => sum + count, 0);
  const moment = {
    received: perSecond(report => report.counters?.messages_received),
    sent: perSecond(report => report.counters?.messages_sent),
    dropped: perSecond(report => report.counters?.messages_dropped),
    answered: perSecond(report => all(report.latency?.acknowledged)),
  };
  for (const way of WAYS) {
    // Bound to how many were as long at most. Nodes of other versions may have other bounds.
    const buckets = new Map();
    for (const [before, after] of steps) {
      const { bounds_us = [], counts = [] } = after.latency?.[way] ?? {};
      const earlier = before.latency?.[way]?.counts ?? [];
      counts.forEach((count, i) => {
        const bound = bounds_us[i] ?? Infinity;
        buckets.set(bound, (buckets.get(bound) ?? 0) + Math.max(count - (earlier[i] ?? 0), 0));
      });
    }
    const sorted = [...buckets].sort(([a], [b]) => a - b);
    moment[way] = { p50: quantile(sorted, 0.5), p99: quantile(sorted, 0.99) };
  }
  return moment;
}

/** In microseconds, as if times were spread evenly within a bucket; null without any. */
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
