// The controls for the plotted range: presets, dates in the browser's time zone, and steps.

import { make } from "../dom.js";
import { button } from "../tables.js";
import { fixedTimes, PRESETS } from "./link.js";

/**
 * @typedef {import("./link.js").Times} Times
 * @typedef {import("../timeplot.js").Period} Period
 */

/** How far each button moves the start and the end, in lengths of the range. */
const STEPS = { Earlier: [-1, -1], Later: [1, 1], "Zoom in": [0.25, -0.25], "Zoom out": [-0.5, 0.5] };

/** @param {number} ms */
const localText = ms => new Date(ms - new Date(ms).getTimezoneOffset() * 60000).toISOString().slice(0, 16);

export class RangeControls {
  /** @type {Period | null} */
  #period = null;
  /** @type {HTMLInputElement[]} */
  #dates = ["since", "until"].map(name => make("input", { name, type: "datetime-local", required: true }));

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
      [since.value, until.value] = [localText(period.since_ms), localText(period.until_ms)];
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
    const span = until_ms - since_ms;
    this.choose(fixedTimes({ since_ms: since_ms + start * span, until_ms: until_ms + end * span }));
  }

  #submit() {
    const [since_ms, until_ms] = this.#dates.map(input => Date.parse(input.value));
    if (since_ms < until_ms) return this.choose(fixedTimes({ since_ms, until_ms }));
    this.#dates[1].setCustomValidity("The end must be after the start.");
    this.form.reportValidity();
  }
}
