// The searchable list of archived topics, which includes those that no device publishes any more.

import { RequestError } from "../api.js";
import { make, sentence, setText, untrusted } from "../dom.js";
import { count, plural } from "../numbers.js";
import { searchField } from "../toolbar.js";
import { SOURCES_MAX } from "./link.js";
import { fetchTopics } from "./queries.js";

export class TopicPicker {
  /** @type {Map<string, HTMLInputElement>} */
  #boxes = new Map();
  /** @type {string[]} */
  #chosen = [];
  #loading = new AbortController();
  #list = make("ul");
  #note = make("output");
  /** @type {HTMLInputElement} */
  #search = searchField("Search archived topics", () => this.load());

  /**
   * @param {(topic: string, isChosen: boolean) => void} toggle
   * @param {(error: RequestError) => void} failed
   */
  constructor(toggle, failed) {
    this.toggle = toggle;
    this.failed = failed;
    /** @type {HTMLDetailsElement} */
    this.element = make("details", { class: "picker", open: true }, make("summary", "Archived topics"));
    this.element.append(this.#search, this.#note, this.#list);
  }

  async load() {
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
      this.#showTopics([]);
      this.#showNote("error", sentence(error.message));
      this.failed(error);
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
    this.#boxes = new Map(topics.map(topic => [topic, make("input", { type: "checkbox" })]));
    const items = [...this.#boxes].map(([topic, box]) => {
      box.addEventListener("change", () => this.toggle(topic, box.checked));
      return make("li", make("label", { class: "check" }, box, untrusted(topic)));
    });
    this.#list.replaceChildren(...items);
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
