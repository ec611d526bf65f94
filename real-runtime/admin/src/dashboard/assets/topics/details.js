// One topic: its last value, and a plot of the values that polling has seen since its selection.

import { fetchJson, RequestError } from "../api.js";
import { openHistory } from "../archive/link.js";
import { make, readable, sentence, setText, untrusted, untrustedBlock } from "../dom.js";
import { ago, bytes, moment, plural } from "../numbers.js";
import { button } from "../tables.js";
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
    this.omitted = make("p", { class: "caution" });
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
    const parts = [this.facts, archive, this.payload, this.chooser, this.plot.element, this.omitted, this.note];
    this.element = make("section", head, ...parts, this.samples.element, foot);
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
    this.samples.add(value);
    this.addFields((value.samples ?? []).map(sample => sample.field));
    this.draw();
    const notes = [
      value.is_withheld && "This topic is protected. Log in with the admin token to see its live values.",
      !value.is_withheld && !this.field.length && "The payload has no number or state to plot.",
      text !== null && value.is_truncated && document.documentElement.dataset.role !== "admin" && "Log in to see more of the payload.",
    ];
    this.showNote("remark", notes.filter(Boolean).join(" "));
  }

  addFields(paths) {
    const known = new Set([...this.field.options].map(option => option.value));
    for (const path of new Set(paths))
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
    const values = this.isRemoved ? null : this.samples.plot(path);
    this.plot.show(values);
    const unit = values?.unit ? `a number in ${readable(values.unit)}` : "a plain number";
    const expected = values?.states.length ? "one of these states" : unit;
    const omitted = values?.omitted && `Not plotted: ${plural(values.omitted, "value")} without ${expected}.`;
    setText(this.omitted, omitted || "");
  }

  focus() {
    (this.plot.element.hidden ? this.pin : this.plot.element.lastChild).focus();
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
