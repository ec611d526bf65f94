// The plots of a link. It loads them, and draws them on one time axis.

import { RequestError } from "../api.js";
import { make } from "../dom.js";
import { valueAxis } from "../plot/axis.js";
import { lineOf } from "../plot/line.js";
import { gapList, gapsOf, shadesOf, unarchivedList } from "./gaps.js";
import { fixedTimes, parseLink, resolve, SOURCES_MAX, SPAN_MIN_MS } from "./link.js";
import { fetchPlot, hasStatus, isTemporary } from "./queries.js";
import { Series } from "./series.js";

/**
 * @typedef {import("./link.js").Link} Link
 * @typedef {import("../plot/timeplot.js").Period} Period
 * @typedef {import("./link.js").Times} Times
 */

/** A node runs four queries at once. The others are left to the search, a download and other users. */
const REQUESTS_MAX = 2;
const STEP_WIDTH = 2; // pixels
const STEPS_MIN = 200;
const DAY_MS = 86400000;
/** The range `recent` is this much longer than its readings. */
const RECENT_MARGIN = 1.03;
const RECENT_SPAN_MIN_MS = 60000;

export class Plots {
  /** @type {Series[]} one for each source of the link */
  #series = [];
  #link = parseLink("");
  #loading = new AbortController();
  #legend = make("div", { class: "plot-legend" });
  /** @type {Period | null} the time axis */
  period = null;
  /** @type {import("./gaps.js").Gap[]} */
  gaps = [];
  /** Whether a topic was not archived for a part of the period. */
  hasUnarchived = false;
  /** @type {HTMLElement} */
  element = make("div", { class: "plots", tabindex: -1 }, this.#legend);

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

  get arrivalTime() {
    return this.#link.arrivalTime;
  }

  /** Whether a request has failed that may succeed the next time. */
  get canRetry() {
    return this.#series.some(({ error }) => error && !hasStatus(error, 400, 403));
  }

  /** Whether a request has failed because the node was away. */
  get awaitsNode() {
    return this.#series.some(({ error }) => isTemporary(error));
  }

  /** The distinct topics, except those that the user may not read. */
  get topics() {
    return [...new Set(this.#series.filter(({ error }) => !hasStatus(error, 403)).map(({ topic }) => topic))];
  }

  /**
   * Shows `link`, and cancels the requests for the previous one. Sources without a field get the measured one.
   * @param {Link} link
   * @param {boolean} keepsAnswers whether the loaded answers have the times of `link`
   */
  async load(link, keepsAnswers) {
    this.cancel();
    const { signal } = this.#loading;
    this.#link = link;
    this.#arrange();
    const times = resolve(link.times);
    // Fixed times apply at once, so that repeated steps add up. The node evaluates all others.
    const fixed = periodOf(times);
    this.period = link.sources.length ? (fixed ?? this.period) : null;
    const outdated = this.#series.filter(
      (it, i) => !keepsAnswers || it.isLoading || !it.answer || it.answeredField !== link.sources[i].field,
    );
    if (!outdated.length) return this.#render();
    // A range that ends now has moved, and an older answer would look like a sensor that has stopped.
    await this.#fetch(fixed ? outdated : this.#series, times, signal);
    if (signal.aborted || !this.period) return;
    const { since_ms, until_ms } = this.period;
    if (link.times.range === "recent") {
      const start_ms = Math.min(...this.#series.map(({ answer }) => firstValueMs(answer)));
      if (start_ms === Infinity || start_ms < (since_ms + until_ms) / 2) return;
      const span_ms = Math.max((until_ms - start_ms) * RECENT_MARGIN, RECENT_SPAN_MIN_MS);
      await this.#fetch(this.#series, fixedTimes({ since_ms: until_ms - span_ms, until_ms }), signal);
    } else if (!times.until) {
      // An open range ends with the topic's last reading, but its state holds up to the end of the axis.
      const held = this.#series.filter(({ answer }) => answer?.states.length && answer.until_ms < until_ms);
      await this.#fetch(held, fixedTimes(this.period), signal);
    }
  }

  /** @param {string} topic */
  focus(topic) {
    const series = this.#series.find(series => series.topic === topic);
    (series && !series.plot.element.hidden ? series.plot.element : this.element).focus();
  }

  /**
   * @param {Series[]} outdated
   * @param {Times} times
   * @param {AbortSignal} signal
   */
  async #fetch(outdated, times, signal) {
    const { sources, arrivalTime, times: { range } } = this.#link;
    for (const series of outdated) [series.isLoading, series.error] = [true, null];
    this.#render();
    const { since_ms = NaN, until_ms = NaN } = periodOf(times) ?? {};
    const steps = stepCount(this.element.clientWidth, range === "year" ? 365 : (until_ms - since_ms) / DAY_MS);
    const queue = outdated.values();
    const work = async () => {
      for (const series of queue) {
        const source = sources[this.#series.indexOf(series)];
        const result = await fetchPlot(source, { ...times, arrivalTime }, steps, signal).catch(error => {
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
    const index = () => this.#series.indexOf(series);
    /** @type {(offset: number, removed: number, ...added: Link["sources"]) => void} */
    const splice = (offset, removed, ...added) =>
      this.listeners.change({ sources: this.#link.sources.toSpliced(index() + offset, removed, ...added) });
    /** @type {Series} */
    const series = new Series(topic, {
      point: time_ms => this.#series.forEach(series => series.point(time_ms)),
      zoom: period => this.listeners.change({ times: fixedTimes(period) }),
      choose: field => splice(0, 1, { topic, field }),
      setAxis: options => splice(0, 1, { ...this.#link.sources[index()], ...options }),
      addField: () => splice(1, 0, { topic, field: this.#otherFields(series)[0] }),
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
    const { period } = this;
    this.gaps = gapsOf(answers);
    const lines = this.#series.map(({ answer }, i) => answer && lineOf(answer, i, Date.now()));
    // Only lines with the same unit or states can share an axis. The last series of such a group has its plot.
    const scales = lines.map((line, i) => (overlay && line ? JSON.stringify([line.unit, line.states]) : i));
    const owners = scales.map(scale => scales.lastIndexOf(scale));
    const contents = sources.map((source, owner) => {
      const own = lines.flatMap((line, i) => (line && owners[i] === owner ? [line] : []));
      const shades = shadesOf(this.gaps, own.flatMap(line => line.unarchived));
      if (!period || !own.length) return null;
      const hasContent = own.some(line => line.segments.length) || shades.some(it => it.from_ms < period.until_ms);
      return hasContent ? { period, lines: own, shades, axis: valueAxis(own, source) } : null;
    });
    const alignedLabels = contents.flatMap(content => content?.axis.labels ?? []);
    this.element.dataset.plots = `${new Set(owners).size}`;
    for (const [i, series] of this.#series.entries()) {
      const content = contents[i];
      series.element.style.order = `${owners[i]}`;
      series.addField.hidden = sources.length >= SOURCES_MAX || !this.#otherFields(series).length;
      series.axisForm.show(content && !content.lines[0].states.length ? sources[i] : null);
      series.render(sources[i].field, i, content?.axis.warnings ?? []);
      series.plot.show(content && { ...content, alignedLabels });
    }
    this.#renderLegend(lines);
    this.listeners.rendered();
  }

  /** @param {(import("../plot/line.js").Line | null)[]} lines one for each series */
  #renderLegend(lines) {
    const unarchived = this.#series.flatMap(({ topic }, i) => lines[i]?.unarchived.map(it => ({ topic, ...it })) ?? []);
    this.hasUnarchived = this.period !== null && unarchived.length > 0;
    this.#legend.replaceChildren(
      ...(this.gaps.length ? [gapList(this.gaps, this.period?.until_ms ?? Infinity)] : []),
      ...(this.hasUnarchived ? [unarchivedList(unarchived)] : []),
    );
  }
}

/**
 * The period of fixed times, or null if the node must evaluate them.
 * @param {Times} times
 */
function periodOf({ since, until }) {
  const [since_ms, until_ms] = [since, until].map(time => (time?.endsWith("Z") ? Date.parse(time) : NaN));
  return since_ms < until_ms ? { since_ms, until_ms } : null;
}

/** @param {Series["answer"]} answer the result is the time at which its line begins, or infinity */
function firstValueMs(answer) {
  return typeof answer?.first_state === "number" ? answer.since_ms : (answer?.points[0]?.time_ms ?? Infinity);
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
