// Rates and latency percentiles over time. All samples come from the nodes' history, so that they have the
// same interval. The current load is derived from the counters in successive responses of `api/v1/cluster`.

import { fetchJson } from "./api.js";

const RATE_WINDOW_MS = 5000; // per-node rates are averaged over this time, to keep them readable
const RELOAD_MS = 60000; // how often the whole history is fetched, which also discards the expired samples

/** The history of the last hour. */
export class History {
  constructor() {
    this.reports = new Map(); // each node's latest reports, oldest first
    this.samples = []; // oldest first
    this.reloadedAt = -Infinity;
  }

  /** Fetches the new samples. */
  async refresh() {
    const isReload = performance.now() - this.reloadedAt > RELOAD_MS;
    const earlier = isReload ? [] : this.samples;
    const { interval_ms, samples } = await fetchJson("history", { after_ms: earlier.at(-1)?.time });
    // A node's history ends with its process, so a known sample can cover more nodes than its new copy.
    const known = new Map(this.samples.map(sample => [sample.time, sample]));
    const fetched = samples.map(sample =>
      known.get(sample.time_ms)?.nodes.length > sample.nodes.length
        ? known.get(sample.time_ms)
        : { ...sample, time: sample.time_ms, intervalMs: interval_ms },
    );
    this.samples = [...earlier, ...fetched];
    if (isReload) this.reloadedAt = performance.now();
  }

  add(response) {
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
      kept.push(report);
      while (kept.length > 2 && report.time_ms - kept[0].time_ms > RATE_WINDOW_MS) kept.shift();
      this.reports.set(node, kept);
    }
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
