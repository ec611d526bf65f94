// The state of the archive, as in `quorate archive`: one line that unfolds to its filters and copies.

import { fetchJson, RequestError } from "../api.js";
import { make, sentence, setText, untrusted } from "../dom.js";
import { bytes, count, fullMoment, plural } from "../numbers.js";
import { badge, isInUse, NUMBER, table, WRAP } from "../tables.js";

/**
 * @typedef {import("quorate-api").Schemas} Schemas
 * @typedef {Schemas["CopyStatus"]} Status
 */

/** @type {[number, string][]} */
const UNITS = [[86400, "day"], [3600, "hour"], [60, "minute"], [1, "second"]];

/** @param {number} seconds a retention, which must not be rounded */
function describeRetention(seconds) {
  const [size, unit] = UNITS.find(([size]) => seconds % size === 0) ?? [1, "second"];
  return plural(seconds / size, unit);
}

/** @param {number} days an estimate */
function describeDays(days) {
  if (days > 3650) return "more than 10 years";
  return days ? `about ${plural(days, "day")}` : "less than a day";
}

/** @param {Status} status */
const usage = status => `${bytes(status.bytes)} of ${bytes(status.budget_bytes)}`;

/** @type {import("../tables.js").Column<Schemas["ArchiveFilter"]>[]} */
const FILTERS = [
  { name: "Filter", cell: ({ filter }) => untrusted(filter) },
  { name: "Retention", cell: ({ keep_s }) => (keep_s ? describeRetention(keep_s) : "for ever") },
  { name: "Since", attributes: WRAP, cell: ({ since_ms }) => (since_ms ? fullMoment(since_ms) : "starting") },
];

/** @type {import("../tables.js").Column<Schemas["ArchiveCopy"]>[]} */
const COPIES = [
  { name: "Copy", cell: ({ node }) => `node ${node}` },
  { name: "Readings", attributes: NUMBER, priority: 2, cell: ({ status }) => status && count(status.readings) },
  { name: "Size", attributes: NUMBER, cell: ({ status }) => status && usage(status) },
  {
    name: "Full in",
    title: "the time until the disk budget is reached; empty if retention prevents that, or if too little is known",
    attributes: WRAP,
    cell: ({ status }) => (typeof status?.days_left === "number" ? describeDays(status.days_left) : null),
  },
  {
    name: "State",
    attributes: WRAP,
    cell: ({ status }) => {
      if (!status) return badge("error", "no response");
      return status.problem ? make("span", { class: "caution" }, sentence(status.problem)) : badge("good", "complete");
    },
  },
];

export class ArchiveOverview {
  #isLoading = false;
  #summary = make("span");
  #tables = make("div");
  /** @type {HTMLElement} */
  element = make("details", { class: "overview", hidden: true });

  constructor() {
    this.element.append(make("summary", make("b", "Archive"), this.#summary), this.#tables);
  }

  async load() {
    if (this.#isLoading) return;
    this.#isLoading = true;
    try {
      const { policy, copies } = await fetchJson("archive");
      this.element.hidden = !policy;
      if (policy) this.#show(policy.filters ?? [], copies);
    } catch (error) {
      if (!(error instanceof RequestError)) throw error;
      this.#summary.className = "error";
      setText(this.#summary, sentence(error.message));
      this.#tables.replaceChildren();
    } finally {
      this.#isLoading = false;
    }
  }

  /**
   * @param {Schemas["ArchiveFilter"][]} filters
   * @param {Schemas["ArchiveCopy"][]} copies
   */
  #show(filters, copies) {
    const states = copies.flatMap(copy => copy.status ?? []);
    const complete = states.filter(status => !status.problem).length;
    const share = /** @param {Status} it */ it => (it.bytes ?? 0) / (it.budget_bytes || 1);
    const [fullest] = states.toSorted((a, b) => share(b) - share(a));
    const days = Math.min(...states.map(status => status.days_left ?? Infinity));
    const parts = [
      filters.length ? plural(filters.length, "filter") : "no filter, so nothing is recorded",
      fullest && usage(fullest),
      `${complete} of ${copies.length} ${copies.length === 1 ? "copy" : "copies"} complete`,
      days < Infinity && `${describeDays(days)} left`,
    ];
    this.#summary.className = complete < copies.length || !filters.length ? "caution" : "soft";
    setText(this.#summary, parts.filter(Boolean).join(" · "));
    if (isInUse(this.#tables)) return;
    const filterTable = filters.length ? [table("Filters", FILTERS, filters)] : [];
    this.#tables.replaceChildren(...filterTable, table("Copies", COPIES, copies));
  }
}
