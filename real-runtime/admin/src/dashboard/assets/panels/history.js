// The History view: plots of archived topics. The URL's fragment is its state, so Back undoes a zoom.

import { TokenError, tokens } from "../api.js";
import { Download } from "../archive/download.js";
import { fixedTimes, formatLink, parseLink, VIEW } from "../archive/link.js";
import { ArchiveOverview } from "../archive/overview.js";
import { TopicPicker } from "../archive/picker.js";
import { Plots } from "../archive/plots.js";
import { isMissingArchive } from "../archive/queries.js";
import { RangeControls } from "../archive/range.js";
import { readerForm } from "../archive/reader.js";
import { make, sentence } from "../dom.js";
import { checkbox } from "../fields.js";
import { isReaderOnly, showRole } from "../login.js";
import { button } from "../tables.js";

/** @typedef {import("../archive/link.js").Link} Link */

const HELP =
  "A line of numbers is the mean, in a band from minimum to maximum. It breaks at a silence. Drag to zoom in.";
const POLL_MS = 5000;
/** The style sheet puts the list of topics above the plots in such a window. */
const NARROW = matchMedia("(max-width: 1100px)");

export class HistoryPanel {
  #link = parseLink("");
  /** Whether the view has loaded since it was selected. Loaded plots are never polled. */
  #isLoaded = false;

  #plots = new Plots({
    change: part => this.#change(part),
    rendered: () => this.#render(),
    failed: error => this.#failed(error),
  });
  #picker = new TopicPicker({
    toggle: (topic, isChosen) => {
      const others = this.#link.sources.filter(source => source.topic !== topic);
      this.#change({ sources: isChosen ? [...others, { topic, field: null }] : others });
    },
    focusPlot: topic => this.#plots.focus(topic),
    failed: error => this.#failed(error),
  });
  #overview = new ArchiveOverview();
  #range = new RangeControls(times => this.#change({ times }));
  #login = readerForm(() => (showRole(), this.#reload()));
  #overlay = checkbox("overlay", "One plot per unit");
  #arrival = checkbox("arrival_time", "Arrival time");
  #retry = button("Try again", () => this.#reload());
  #copy = button("Copy link", () => this.#copyLink());
  #download = new Download(this.#plots, {
    note: (kind, ...parts) => this.#showNote(kind, ...parts),
    failed: error => this.#failed(error),
  });
  #note = make("output");
  #help = make("p", { class: "remark" }, HELP);
  #placeholder = make("p", { class: "placeholder" }, "Choose archived topics to plot them.");
  #missing = make("p", { class: "placeholder", hidden: true });

  /** @param {HTMLElement} panel */
  constructor(panel) {
    this.panel = panel;
    this.#overlay.addEventListener("change", () => this.#change({ overlay: this.#overlay.control.checked }));
    this.#arrival.addEventListener("change", () => this.#change({ arrivalTime: this.#arrival.control.checked }));
    this.#arrival.title = "Plot each reading at its arrival, and not at the time when it was measured";
    const buttons = make("span", { class: "buttons" }, this.#retry, this.#copy, this.#download.button);
    const tools = [
      make("div", { class: "tools" }, ...this.#range.groups),
      make("div", { class: "tools" }, this.#range.form, buttons),
      make("div", { class: "tools options" }, this.#arrival, this.#overlay),
    ];
    const main = make("div", ...tools, this.#note, this.#plots.element, this.#placeholder, this.#help);
    this.content = make("div", { class: "history" }, this.#picker.element, main);
    panel.append(this.#overview.element, this.#login, this.#missing, this.content);
    addEventListener("hashchange", () => this.#followUrl());
    // The page's polling loop does not run for an MQTT user.
    setInterval(() => this.#poll(), POLL_MS);
  }

  /** @param {string} [cause] is given after a change, such as a login */
  async refresh(cause) {
    if (!this.#isLoaded || cause) this.#reload();
  }

  /** Shows new topics and the archive's state, and loads the plots that have failed while the node was away. */
  #poll() {
    if (!this.#isLoaded || document.hidden || !this.panel.offsetParent) return;
    if (!isReaderOnly()) this.#overview.load();
    // A node runs only a few queries at once.
    if (this.content.hidden || this.#plots.isLoading) return;
    this.#picker.poll();
    if (this.#plots.awaitsNode) this.#plots.load(this.#link, true);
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
    if (!isReaderOnly()) this.#overview.load();
    this.#picker.load();
    this.#load();
    if (isFirst) this.#picker.element.open = !NARROW.matches || !this.#link.sources.length;
  }

  #load(keepsAnswers = false) {
    // The view's tab has no parameters, and returns to the last plots.
    if (location.hash.startsWith(`${VIEW}?`)) this.#link = parseLink(location.hash);
    history.replaceState(null, "", formatLink(this.#link));
    if (!this.#download.isRunning) this.#showNote("");
    this.#plots.load(this.#link, keepsAnswers);
  }

  /** @param {Partial<Link>} part */
  #change(part) {
    const fragment = formatLink({ ...this.#link, ...part });
    if (fragment !== location.hash) history.pushState(null, "", fragment);
    this.#load(!("times" in part || "arrivalTime" in part));
  }

  #render() {
    const { sources, times, overlay, arrivalTime } = this.#link;
    const { period, isLoading, canRetry } = this.#plots;
    // The address names the fields that were chosen by default, too.
    if (location.hash.startsWith(VIEW)) history.replaceState(null, "", formatLink(this.#link));
    this.#picker.mark(sources.map(source => source.topic));
    this.#range.show(times, period);
    this.#arrival.control.checked = arrivalTime;
    this.#overlay.control.checked = overlay;
    this.#overlay.hidden = sources.length < 2;
    this.#placeholder.hidden = sources.length > 0;
    this.#help.hidden = !period;
    this.#retry.hidden = !canRetry;
    this.#copy.disabled = !period || isLoading;
    this.#download.render();
  }

  /**
   * Replaces the view if the error concerns all topics.
   * @param {Error} error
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

  /**
   * @param {string} kind
   * @param {(string | Node)[]} parts
   */
  #showNote(kind, ...parts) {
    this.#note.className = kind;
    this.#note.replaceChildren(...parts);
  }
}
