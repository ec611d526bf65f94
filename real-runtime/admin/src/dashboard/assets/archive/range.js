// The controls for the plotted range: presets, dates in the browser's time zone, and steps.

import { make } from "../dom.js";
import { button } from "../tables.js";
import { fixedTimes, PRESETS } from "./link.js";

/**
 * @typedef {import("./link.js").Times} Times
 * @typedef {import("../plot/timeplot.js").Period} Period
 */

/** How far each button moves the start and the end, in lengths of the range. */
const STEPS = { Earlier: [-1, -1], Later: [1, 1], "Zoom in": [0.25, -0.25], "Zoom out": [-0.5, 0.5] };

const DAY_MS = 86400000;

/** @param {number} ms a Unix time, which becomes the time on the local clock */
const localMs = ms => ms - new Date(ms).getTimezoneOffset() * 60000;
/** @param {number} seconds */
const localText = seconds => new Date(localMs(seconds * 1000)).toISOString().slice(0, 19);

export class RangeControls {
  /** @type {Period | null} */
  #period = null;
  /** @type {HTMLInputElement[]} */
  #dates = ["since", "until"].map(name => make("input", { name, type: "datetime-local", step: 1, required: true }));

  /** @param {(times: Times) => void} choose */
  constructor(choose) {
    this.choose = choose;
    /** @type {Map<string, HTMLButtonElement>} */
    this.presets = new Map();
    for (const range of PRESETS.keys())
      this.presets.set(range, button(range[0].toUpperCase() + range.slice(1), () => choose({ range })));
    /** @type {HTMLButtonElement[]} */
    this.steps = Object.entries(STEPS).map(([label, [start, end]]) => button(label, () => this.#step(start, end)));
    const [since, until] = this.#dates;
    const title = `Time zone: ${Intl.DateTimeFormat().resolvedOptions().timeZone}`;
    const labels = [make("label", make("span", "From"), since), make("label", make("span", "to"), until)];
    /** @type {HTMLFormElement} */
    this.form = make("form", { class: "dates", title }, ...labels, make("button", "Show"));
    this.form.addEventListener("input", () => until.setCustomValidity(""));
    this.form.addEventListener("submit", event => (event.preventDefault(), this.#submit()));
    /** @type {HTMLElement[]} */
    this.groups = [
      make("div", { class: "choice", role: "group", "aria-label": "Range" }, ...this.presets.values()),
      make("div", { class: "choice", role: "group", "aria-label": "Move the range" }, ...this.steps),
    ];
  }

  /**
   * @param {Times} times
   * @param {Period | null} period the result of `times`, if it is known
   */
  show({ range }, period) {
    for (const [name, preset] of this.presets) preset.ariaPressed = `${name === range}`;
    for (const step of this.steps) step.disabled = !period;
    // An unchanged period keeps the dates that the user is typing.
    if (period && JSON.stringify(period) !== JSON.stringify(this.#period)) {
      const [since, until] = this.#dates;
      since.value = localText(Math.floor(period.since_ms / 1000));
      until.value = localText(Math.ceil(period.until_ms / 1000));
      until.setCustomValidity("");
    }
    this.#period = period;
  }

  /**
   * @param {number} start
   * @param {number} end
   */
  #step(start, end) {
    if (!this.#period) return;
    const { since_ms, until_ms } = this.#period;
    const days = (localMs(until_ms) - localMs(since_ms)) / DAY_MS;
    /** @type {(ms: number, lengths: number) => number} */
    const move = (ms, lengths) => {
      // Whole days follow the calendar, in which a day can have 23 or 25 hours.
      if (days < 1 || !Number.isInteger(lengths * days)) return ms + lengths * (until_ms - since_ms);
      return new Date(ms).setDate(new Date(ms).getDate() + lengths * days);
    };
    this.choose(fixedTimes({ since_ms: move(since_ms, start), until_ms: move(until_ms, end) }));
  }

  #submit() {
    const [since_ms, until_ms] = this.#dates.map(input => Date.parse(input.value));
    if (since_ms < until_ms) return this.choose(fixedTimes({ since_ms, until_ms }));
    this.#dates[1].setCustomValidity("The end must be after the start.");
    this.form.reportValidity();
  }
}
