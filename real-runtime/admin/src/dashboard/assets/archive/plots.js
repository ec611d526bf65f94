// The plots of a link. It loads them, and draws them on one time axis.

import { RequestError } from "../api.js";
import { make } from "../dom.js";
import { gapList, gapsOf, shade } from "./gaps.js";
import { fixedTimes, parseLink, resolve, SOURCES_MAX, SPAN_MIN_MS } from "./link.js";
import { fetchPlot, hasStatus } from "./queries.js";
import { Series } from "./series.js";

/**
 * @typedef {import("./link.js").Link} Link
 * @typedef {import("../timeplot.js").Period} Period
 */

/** A node runs four queries at once. The others are left to the search, a download and other users. */
const REQUESTS_MAX = 2;
const STEP_WIDTH = 2; // pixels
const STEPS_MIN = 200;
const DAY_MS = 86400000;

export class Plots {
  /** @type {Series[]} one for each source of the link */
  #series = [];
  #link = parseLink("");
  #loading = new AbortController();
  #gaps = make("div");
  /** @type {Period | null} the time axis */
  period = null;
  /** @type {HTMLElement} */
  element = make("div", { class: "plots", tabindex: -1 }, this.#gaps);

  /**
   * @param {{ change: (part: Partial<Link>) => void, rendered: () => void, failed: (error: RequestError) => void }}
   *   listeners `change` asks for another link
   */
  constructor(listeners) {
    this.listeners = listeners;
  }

  get isLoading() {
    return this.#series.some(series => series.isLoading);
  }

  /** Whether a request has failed that may succeed the next time. */
  get canRetry() {
    return this.#series.some(({ error }) => error && !hasStatus(error, 400, 403));
  }

  /** The distinct topics, except those that the user may not read. */
  get topics() {
    return [...new Set(this.#series.filter(({ error }) => !hasStatus(error, 403)).map(({ topic }) => topic))];
  }

  /**
   * Shows `link`, and cancels the requests for the previous one. Sources without a field get the measured one.
   * @param {Link} link
   * @param {boolean} hasSameTimes whether the loaded answers are still valid
   */
  async load(link, hasSameTimes) {
    this.cancel();
    const { signal } = this.#loading;
    this.#link = link;
    this.#arrange();
    const times = resolve(link.times);
    // Fixed times apply at once, so that repeated steps add up. The node evaluates all others.
    const [since_ms, until_ms] = [times.since, times.until].map(time => (time?.endsWith("Z") ? Date.parse(time) : NaN));
    if (since_ms < until_ms) this.period = { since_ms, until_ms };
    if (!link.sources.length) this.period = null;
    const pairs = link.sources.map((source, i) => ({ source, series: this.#series[i] }));
    for (const { source, series } of pairs) {
      series.isLoading ||= !hasSameTimes || !series.answer || series.answeredField !== source.field;
      series.error = null;
    }
    this.#render();
    const days = link.times.range === "year" ? 365 : (until_ms - since_ms) / DAY_MS;
    const steps = stepCount(this.element.clientWidth, days);
    const queue = pairs.filter(({ series }) => series.isLoading).values();
    const work = async () => {
      for (const { source, series } of queue) {
        const result = await fetchPlot(source, times, steps, signal).catch(error => {
          if (error instanceof RequestError) return error;
          throw error;
        });
        if (signal.aborted) return;
        series.isLoading = false;
        if (result instanceof RequestError) [series.answer, series.error] = [null, result];
        else [series.answer, series.answeredField, source.field] = [result.plot, result.field, result.field];
        this.#render();
        if (result instanceof RequestError) this.listeners.failed(result);
      }
    };
    await Promise.all(Array.from({ length: REQUESTS_MAX }, work));
  }

  cancel() {
    this.#loading.abort();
    this.#loading = new AbortController();
  }

  /** Gives each source a series. Those that remain are not moved, so that they keep the focus. */
  #arrange() {
    const unused = [...this.#series];
    this.#series = this.#link.sources.map(({ topic }) => {
      const index = unused.findIndex(series => series.topic === topic);
      return index < 0 ? this.#create(topic) : unused.splice(index, 1)[0];
    });
    for (const { plot, element } of unused) {
      if (element.contains(document.activeElement)) this.element.focus();
      plot.show(null);
      element.remove();
    }
    for (const [i, { element }] of this.#series.entries())
      if (this.element.children[i] !== element) this.element.children[i].before(element);
  }

  /** @param {string} topic */
  #create(topic) {
    /** @type {(offset: number, removed: number, ...fields: string[]) => void} */
    const splice = (offset, removed, ...fields) => {
      const added = fields.map(field => ({ topic, field }));
      this.listeners.change({ sources: this.#link.sources.toSpliced(this.#series.indexOf(series) + offset, removed, ...added) });
    };
    /** @type {Series} */
    const series = new Series(topic, {
      point: time_ms => this.#series.forEach(series => series.point(time_ms)),
      zoom: period => this.listeners.change({ times: fixedTimes(period) }),
      choose: field => splice(0, 1, field),
      addField: () => splice(1, 0, this.#otherFields(series)[0]),
      remove: () => splice(0, 1),
    });
    return series;
  }

  /** @param {Series} series the fields of its topic that have no plot yet */
  #otherFields({ topic, fields }) {
    return fields.filter(field => !this.#link.sources.some(it => it.topic === topic && it.field === field));
  }

  #render() {
    const { sources, overlay } = this.#link;
    const answers = this.#series.flatMap(({ answer, isLoading }) => (answer && !isLoading ? [answer] : []));
    if (answers.length || !this.isLoading) this.period = span(answers);
    const gaps = gapsOf(answers);
    this.#gaps.replaceChildren(...(gaps.length ? [gapList(gaps)] : []));
    this.element.dataset.plots = `${overlay ? 1 : sources.length}`;
    const lines = this.#series.map((series, i) => series.render(sources[i].field, i));
    for (const [i, series] of this.#series.entries()) {
      series.addField.hidden = sources.length >= SOURCES_MAX || !this.#otherFields(series).length;
      const own = overlay ? (i === lines.length - 1 ? lines : []) : [lines[i]];
      const hasContent = own.some(line => line.segments.length) || (own.length && gaps.length && !series.error);
      series.plot.show(this.period && hasContent ? { period: this.period, lines: own, shades: gaps.map(shade) } : null);
    }
    this.listeners.rendered();
  }
}

/**
 * The number of steps of a plot. Long steps are whole days, or a daily cycle would make the mean oscillate.
 * @param {number} width in pixels
 * @param {number} days the length of the range, or NaN
 */
function stepCount(width, days) {
  const steps = Math.max(width / STEP_WIDTH, STEPS_MIN);
  return Math.round(days / steps > 0.5 ? days / Math.ceil(days / steps) : steps);
}

/**
 * The period that covers all answers. For an open range, each has the times of its own topic's readings.
 * @param {Period[]} answers
 */
function span(answers) {
  // An open range without readings is the first millisecond of 1970.
  const periods = answers.filter(answer => answer.until_ms > 1);
  if (!periods.length) return null;
  const since_ms = Math.min(...periods.map(period => period.since_ms));
  return { since_ms, until_ms: Math.max(...periods.map(period => period.until_ms), since_ms + SPAN_MIN_MS) };
}
