// The History view: plots of archived topics. The URL's fragment is its state, so Back undoes a zoom.

import { RequestError, TokenError, tokens } from "../api.js";
import { fixedTimes, formatLink, parseLink, VIEW } from "../archive/link.js";
import { TopicPicker } from "../archive/picker.js";
import { Plots } from "../archive/plots.js";
import { fetchGaps, fetchReadings, isMissingArchive } from "../archive/queries.js";
import { RangeControls } from "../archive/range.js";
import { readerForm } from "../archive/reader.js";
import { saveCsv } from "../csv.js";
import { make, sentence, setText } from "../dom.js";
import { checkbox } from "../fields.js";
import { showRole } from "../login.js";
import { bytes, plural } from "../numbers.js";
import { button } from "../tables.js";

/** @typedef {import("../archive/link.js").Link} Link */

const HELP = "The line is the mean, and the band reaches from the minimum to the maximum. Drag over a plot to zoom in.";
/** The style sheet puts the list of topics above the plots in such a window. */
const NARROW = matchMedia("(max-width: 1100px)");

export class HistoryPanel {
  #link = parseLink("");
  /** Whether the view has loaded since it was selected. The archive is never polled. */
  #isLoaded = false;
  /** @type {AbortController | null} */
  #downloading = null;

  #plots = new Plots({
    change: part => this.#change(part),
    rendered: () => this.#render(),
    failed: error => this.#failed(error),
  });
  #picker = new TopicPicker(
    (topic, isChosen) => {
      const others = this.#link.sources.filter(source => source.topic !== topic);
      this.#change({ sources: isChosen ? [...others, { topic, field: null }] : others });
    },
    error => this.#failed(error),
  );
  #range = new RangeControls(times => this.#change({ times }));
  #login = readerForm(() => (showRole(), this.#reload()));
  #overlay = checkbox("overlay", "One plot");
  #retry = button("Try again", () => this.#reload());
  #copy = button("Copy link", () => this.#copyLink());
  #download = button("Download CSV", () => (this.#downloading ? this.#downloading.abort() : this.#save()));
  #note = make("output");
  #help = make("p", { class: "remark" }, HELP);
  #placeholder = make("p", { class: "placeholder" }, "Choose archived topics to plot them.");
  #missing = make("p", { class: "placeholder", hidden: true });

  /** @param {HTMLElement} panel */
  constructor(panel) {
    this.panel = panel;
    this.#overlay.addEventListener("change", () => this.#change({ overlay: this.#overlay.control.checked }));
    const buttons = make("span", { class: "buttons" }, this.#retry, this.#copy, this.#download);
    const tools = [
      make("div", { class: "tools" }, ...this.#range.groups, this.#overlay),
      make("div", { class: "tools" }, this.#range.form, buttons),
    ];
    const main = make("div", ...tools, this.#note, this.#plots.element, this.#placeholder, this.#help);
    this.content = make("div", { class: "history" }, this.#picker.element, main);
    panel.append(this.#login, this.#missing, this.content);
    addEventListener("hashchange", () => this.#followUrl());
  }

  /** @param {string} [cause] is given after a change, such as a login */
  async refresh(cause) {
    if (!this.#isLoaded || cause) this.#reload();
  }

  #followUrl() {
    if (this.panel.offsetParent && location.hash.split("?")[0] === VIEW) {
      if (!this.#isLoaded) this.#reload();
      else if (location.hash !== formatLink(this.#link)) this.#load();
    } else {
      this.#isLoaded = false;
      this.#plots.cancel();
    }
  }

  #reload() {
    const isFirst = !this.#isLoaded;
    this.#isLoaded = true;
    this.#login.hidden = this.#missing.hidden = true;
    this.content.hidden = false;
    this.#picker.load();
    this.#load();
    if (isFirst) this.#picker.element.open = !NARROW.matches || !this.#link.sources.length;
  }

  #load(hasSameTimes = false) {
    // The view's tab has no parameters, and returns to the last plots.
    if (location.hash.startsWith(`${VIEW}?`)) this.#link = parseLink(location.hash);
    history.replaceState(null, "", formatLink(this.#link));
    if (!this.#downloading) this.#showNote("", "");
    this.#plots.load(this.#link, hasSameTimes);
  }

  /** @param {Partial<Link>} part */
  #change(part) {
    const fragment = formatLink({ ...this.#link, ...part });
    if (fragment !== location.hash) history.pushState(null, "", fragment);
    this.#load(!part.times);
  }

  #render() {
    const { sources, times, overlay } = this.#link;
    const { period, topics, isLoading, canRetry } = this.#plots;
    // The address names the fields that were chosen by default, too.
    if (location.hash.startsWith(VIEW)) history.replaceState(null, "", formatLink(this.#link));
    this.#picker.mark(sources.map(source => source.topic));
    this.#range.show(times, period);
    this.#overlay.control.checked = overlay;
    this.#overlay.hidden = sources.length < 2;
    this.#placeholder.hidden = sources.length > 0;
    this.#help.hidden = !period;
    this.#retry.hidden = !canRetry;
    this.#copy.disabled = !period || isLoading;
    this.#download.disabled = !this.#downloading && (this.#copy.disabled || !topics.length);
    setText(this.#download, this.#downloading ? "Cancel download" : "Download CSV");
  }

  /**
   * Replaces the view if the error concerns all topics.
   * @param {RequestError} error
   */
  #failed(error) {
    const needsLogin = error instanceof TokenError;
    if (!needsLogin && !isMissingArchive(error)) return;
    this.#plots.cancel();
    this.content.hidden = true;
    this.#login.hidden = !needsLogin;
    this.#missing.hidden = needsLogin;
    // Each further request with an outdated password would count as a failed login.
    if (needsLogin) tokens.remove("reader");
    /** @type {string[]} */
    const parts = sentence(error.message).split("`");
    this.#missing.replaceChildren(...parts.map((text, i) => (i % 2 ? make("code", text) : text)));
  }

  /** Copies a link with fixed times, so that it shows the same readings tomorrow. */
  async #copyLink() {
    if (!this.#plots.period) return;
    const { href } = new URL(formatLink({ ...this.#link, times: fixedTimes(this.#plots.period) }), location.origin + location.pathname);
    try {
      await navigator.clipboard.writeText(href);
      this.#showNote("good", "Copied a link to these topics and times.");
    } catch {
      // Browsers offer the clipboard only to HTTPS and loopback.
      this.#showNote("", href);
      getSelection()?.selectAllChildren(this.#note);
    }
  }

  async #save() {
    const { period, topics } = this.#plots;
    if (!period) return;
    const { signal } = (this.#downloading = new AbortController());
    const times = fixedTimes(period);
    this.#showNote("", "Downloading …");
    this.#render();
    try {
      const file = await fetchReadings(topics, times, signal);
      const { gaps } = await fetchGaps(times, signal);
      saveCsv(topics.length > 1 ? "readings" : topics[0], file);
      const done = `Downloaded ${bytes(file.size)}.`;
      if (gaps.length) this.#showNote("error", `${done} The file can lack readings, because its period has ${plural(gaps.length, "gap")}.`);
      else this.#showNote("good", done);
    } catch (error) {
      if (!(error instanceof RequestError)) throw error;
      this.#showNote("error", `${signal.aborted ? "The download was cancelled." : sentence(error.message)} No file was saved.`);
      this.#failed(error);
    } finally {
      this.#downloading = null;
      this.#render();
    }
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
