// The searchable list of archived topics, which includes those that no device publishes any more.

import { RequestError } from "../api.js";
import { make, sentence, setText, untrusted } from "../dom.js";
import { count, plural } from "../numbers.js";
import { skipToPlot } from "../tables.js";
import { searchField } from "../toolbar.js";
import { SOURCES_MAX } from "./link.js";
import { fetchTopics } from "./queries.js";

export class TopicPicker {
  /** @type {Map<string, HTMLInputElement>} */
  #boxes = new Map();
  /** @type {string[]} */
  #chosen = [];
  #loading = new AbortController();
  #isLoading = false;
  #list = make("ul");
  #note = make("output");
  /** @type {HTMLInputElement} */
  #search = searchField("Search archived topics", () => this.load());

  /**
   * @param {{
   *   toggle: (topic: string, isChosen: boolean) => void, focusPlot: (topic: string) => void,
   *   failed: (error: RequestError) => void,
   * }} listeners
   */
  constructor(listeners) {
    this.listeners = listeners;
    /** @type {HTMLDetailsElement} */
    this.element = make("details", { class: "picker", open: true }, make("summary", "Archived topics"));
    this.element.append(this.#search, this.#note, this.#list);
  }

  /** Looks for new topics. The list stays if that fails. */
  poll() {
    if (!this.#isLoading) this.load(true);
  }

  async load(keepsList = false) {
    this.#isLoading = true;
    this.#loading.abort();
    const { signal } = (this.#loading = new AbortController());
    try {
      const { topics, total } = await fetchTopics(this.#search.value, signal);
      if (signal.aborted) return;
      this.#showTopics(topics);
      const part = topics.length < total ? `The first ${count(topics.length)} of ` : "";
      this.#showNote("remark", `${part}${plural(total, "topic")}`);
    } catch (error) {
      if (!(error instanceof RequestError)) throw error;
      if (signal.aborted) return;
      if (!keepsList) this.#showTopics([]);
      this.#showNote("error", sentence(error.message));
      this.listeners.failed(error);
    } finally {
      if (!signal.aborted) this.#isLoading = false;
    }
  }

  /** @param {string[]} topics the topic of each series */
  mark(topics) {
    this.#chosen = topics;
    for (const [topic, box] of this.#boxes) {
      box.checked = topics.includes(topic);
      box.disabled = !box.checked && topics.length >= SOURCES_MAX;
      box.title = box.disabled ? `At most ${SOURCES_MAX} plots fit; remove one first` : "";
    }
  }

  /** @param {string[]} topics */
  #showTopics(topics) {
    if (JSON.stringify(topics) === JSON.stringify([...this.#boxes.keys()])) return;
    const [focused] = [...this.#boxes].find(([, box]) => box.closest("li")?.contains(document.activeElement)) ?? [];
    this.#boxes = new Map(topics.map(topic => [topic, make("input", { type: "checkbox" })]));
    const items = [...this.#boxes].map(([topic, box]) => {
      box.addEventListener("change", () => this.listeners.toggle(topic, box.checked));
      const skip = skipToPlot(() => this.listeners.focusPlot(topic));
      return make("li", make("label", { class: "check" }, box, untrusted(topic)), skip);
    });
    this.#list.replaceChildren(...items);
    if (focused !== undefined) this.#boxes.get(focused)?.focus({ preventScroll: true });
    this.mark(this.#chosen);
  }

  /**
   * @param {string} kind
   * @param {string} text
   */
  #showNote(kind, text) {
    this.#note.className = kind;
    setText(this.#note, text);
  }
}
