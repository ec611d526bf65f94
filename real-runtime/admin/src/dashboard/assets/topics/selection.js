// The topics whose details are shown: the selected topic, and the pinned topics.

import { make } from "../dom.js";
import { TopicDetails } from "./details.js";

/** Each shown topic costs one request a second. */
const PINNED_MAX = 5;

export class TopicSelection {
  /** @type {Map<string, TopicDetails>} */
  #shown = new Map();
  /** @type {Set<string>} */
  #pinned = new Set();
  /** @type {string | null} */
  #selected = null;

  /**
   * @param {(topic: string, field: () => string) => HTMLElement[]} actions creates the buttons of a topic
   * @param {(topics: string[]) => void} onChange reports the shown topics
   */
  constructor(actions, onChange) {
    this.actions = actions;
    this.onChange = onChange;
    const text = "This view samples the last value about once a second. History has every archived message.";
    const remark = make("p", { class: "remark" }, text);
    this.element = make("aside", { id: "topic", "aria-label": "Selected topics", hidden: true }, remark);
  }

  /** @param {string} topic */
  select(topic) {
    const details = this.#shown.get(topic) ?? this.#open(topic);
    this.#selected = topic;
    this.element.prepend(details.element);
    this.#render();
    this.element.scrollTop = 0;
    return details.refresh();
  }

  /** @param {string} topic */
  focus(topic) {
    this.#shown.get(topic)?.focus();
  }

  /** The shown topics and their plotted fields, as the query of a link. The selected topic comes last. */
  query() {
    const shown = [...this.#shown].sort(([a], [b]) => Number(a === this.#selected) - Number(b === this.#selected));
    const pairs = shown.flatMap(([topic, { field }]) => [["topic", topic], ["field", field.value]]);
    return new URLSearchParams(pairs).toString();
  }

  /**
   * Shows exactly the topics of a link.
   * @param {string} query a result of `query()`
   */
  restore(query) {
    const parameters = new URLSearchParams(query);
    const [topics, fields] = [parameters.getAll("topic").slice(0, PINNED_MAX + 1), parameters.getAll("field")];
    this.#pinned = new Set(topics.slice(0, -1));
    this.#selected = topics.at(-1) ?? null;
    for (const [index, topic] of topics.entries()) {
      const details = this.#shown.get(topic) ?? this.#open(topic);
      const field = fields[index];
      if (field) details.choose(field);
      this.element.prepend(details.element);
    }
    this.#render();
  }

  async refresh() {
    // One request at a time leaves connections free for the user's clicks.
    for (const details of this.#shown.values()) await details.refresh();
  }

  /** @param {string} topic */
  #open(topic) {
    /** @type {TopicDetails} */
    const details = new TopicDetails(topic, {
      actions: this.actions(topic, () => details.field.value),
      togglePin: () => {
        if (!this.#pinned.delete(topic)) this.#pinned.add(topic);
        this.#render();
      },
      close: () => {
        this.#pinned.delete(topic);
        if (topic === this.#selected) this.#selected = null;
        this.#render();
      },
    });
    this.#shown.set(topic, details);
    return details;
  }

  #render() {
    for (const [topic, details] of this.#shown) {
      const { pin } = details;
      const isPinned = this.#pinned.has(topic);
      pin.ariaPressed = `${isPinned}`;
      pin.disabled = !isPinned && this.#pinned.size >= PINNED_MAX;
      if (isPinned || topic === this.#selected) continue;
      details.remove();
      this.#shown.delete(topic);
    }
    this.element.hidden = !this.#shown.size;
    this.element.classList.toggle("several", this.#shown.size > 1);
    for (const details of this.#shown.values()) details.draw();
    this.onChange([...this.#shown.keys()]);
  }
}
