// The controls for the value axis of one plot.

import { make } from "../dom.js";
import { checkbox } from "../fields.js";
import { button } from "../tables.js";
import { parseLimit } from "./link.js";

/** @typedef {import("../plot/axis.js").AxisOptions} AxisOptions */

export class AxisForm {
  #isOpen = false;
  /** The options in the controls, as JSON. */
  #shown = "";
  #log = checkbox("log", "Logarithmic");
  /** @type {HTMLInputElement[]} */
  #limits = ["min", "max"].map(name => make("input", { name, type: "number", step: "any", placeholder: "auto" }));
  /** @type {HTMLButtonElement} */
  toggle = button("Axis", () => this.#setOpen(!this.#isOpen));

  /** @param {(options: AxisOptions) => void} choose */
  constructor(choose) {
    const labels = [make("label", "Min", this.#limits[0]), make("label", "Max", this.#limits[1])];
    /** @type {HTMLElement} */
    this.element = make("div", { class: "axis-form", hidden: true }, this.#log, ...labels);
    this.element.addEventListener("change", () => {
      const [min, max] = this.#limits.map(input => parseLimit(input.value));
      choose({ log: this.#log.control.checked, min, max });
    });
  }

  /** @param {AxisOptions | null} options null if the series has no axis of numbers */
  show(options) {
    this.toggle.hidden = !options;
    const { log = false, min = "", max = "" } = options ?? {};
    // Unchanged options keep the limit that the user is typing.
    if (JSON.stringify([log, min, max]) !== this.#shown) {
      this.#shown = JSON.stringify([log, min, max]);
      [this.#log.control.checked, this.#limits[0].value, this.#limits[1].value] = [log, `${min}`, `${max}`];
      this.#isOpen ||= log || min !== "" || max !== "";
    }
    this.#setOpen(this.#isOpen);
  }

  /** @param {boolean} isOpen */
  #setOpen(isOpen) {
    this.#isOpen = isOpen;
    this.toggle.ariaExpanded = `${isOpen}`;
    this.element.hidden = !isOpen || this.toggle.hidden;
  }
}
