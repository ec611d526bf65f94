// One topic: its last value, and a plot of the values that polling has seen since its selection.

import { fetchJson, RequestError } from "../api.js";
import { openHistory } from "../archive/link.js";
import { make, readable, sentence, setText, untrusted, untrustedBlock } from "../dom.js";
import { ago, bytes, moment } from "../numbers.js";
import { button } from "../tables.js";
import { measuredFirst } from "./measurement.js";
import { LivePlot } from "./plot.js";
import { Samples } from "./samples.js";

const FIELDS_MAX = 200;
/** The buttons that open the History view, and their presets. */
const RANGES = { "Last hour": "hour", Yesterday: "yesterday", "Last week": "week", "All readings": "all" };

/** `actions` are buttons that concern the topic. The callbacks `togglePin()` and `close()` report clicks. */
export class TopicDetails {
  constructor(topic, { actions, togglePin, close }) {
    this.topic = topic;
    this.facts = make("p", { class: "remark" });
    this.payload = make("div");
    this.note = make("p");
    this.field = make("select", { name: "field", change: () => this.draw() });
    this.chooser = make("label", { class: "field" }, make("span", "Field to plot"), this.field);
    this.plot = new LivePlot();
    this.samples = new Samples(topic, () => this.field.value);
    this.pin = button("Pin", togglePin);
    this.pin.title = "Keep this plot while you select other topics";
    this.chooser.hidden = this.plot.element.hidden = true;
    const buttons = make("span", { class: "buttons" }, this.pin, button("Close", close));
    const head = make("div", { class: "tools" }, make("h2", untrusted(topic)), buttons);
    const foot = make("div", { class: "topic-actions" }, this.samples.downloadButton, ...actions);
    const past = Object.entries(RANGES).map(([label, range]) => button(label, () => openHistory(topic, this.field.value, range)));
    const archive = make("div", { class: "topic-actions" }, make("span", { class: "soft" }, "History"), ...past);
    const parts = [this.facts, archive, this.payload, this.chooser, this.plot.element, this.note, this.samples.element];
    this.element = make("section", head, ...parts, foot);
  }

  async refresh() {
    try {
      this.take(await fetchJson("topic", { topic: this.topic }));
    } catch (error) {
      if (!(error instanceof RequestError)) throw error;
      this.showNote("error", sentence(error.message));
    }
  }

  take(value) {
    setText(this.facts, `${ago(value.age_s)} · ${moment(value.time_ms)} · ${bytes(value.bytes)}`);
    const text = value.text ?? null;
    const payload = text === null ? make("i", value.is_withheld ? "not shown" : "binary") : untrustedBlock(value.is_truncated ? `${text}…` : text);
    if (!payload.isEqualNode(this.payload.firstChild)) this.payload.replaceChildren(payload);
    this.addFields(this.samples.add(value));
    this.now = value.time_ms + value.age_s * 1000; // the browser's clock may differ from the node's
    this.draw();
    const notes = [
      value.is_withheld && "This topic is protected. Log in with the admin token to see its live values.",
      !value.is_withheld && !this.field.length && "The payload has no number to plot.",
      text !== null && value.is_truncated && document.documentElement.dataset.role !== "admin" && "Log in to see more of the payload.",
    ];
    this.showNote("remark", notes.filter(Boolean).join(" "));
  }

  addFields(paths) {
    const known = new Set([...this.field.options].map(option => option.value));
    for (const path of measuredFirst(paths))
      if (!known.has(path) && this.field.length < FIELDS_MAX)
        this.field.append(make("option", { value: path }, readable(path) || "whole payload"));
  }

  /** Plots the field `path`, even if no sample has it yet. */
  choose(path) {
    this.addFields([path]);
    this.field.value = path;
  }

  draw() {
    const path = this.field.value;
    this.chooser.hidden = this.field.length < 2 && !path;
    // A response can arrive after the removal, and must not create a chart that nobody frees.
    this.plot.show(this.isRemoved ? [] : this.samples.points(path), this.now);
  }

  remove() {
    this.isRemoved = true;
    this.draw();
    this.element.remove();
  }

  showNote(kind, text) {
    this.note.className = kind;
    setText(this.note, text);
  }
}
