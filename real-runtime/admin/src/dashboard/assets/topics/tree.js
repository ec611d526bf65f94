// A lazy tree of topics. Each open branch holds one page of its children, and only the branches on the
// screen are refreshed, so the cost is independent of the number of topics.

import { fetchJson, RequestError } from "../api.js";
import { make, sentence, setText, untrusted } from "../dom.js";
import { ago, bytes, count, exact, frequency, short } from "../numbers.js";
import { button, headerCell, link, NUMBER, setRows, skipToPlot, tableRow } from "../tables.js";

const PAGE_ROWS = 100;
/** At first, the tree opens the branches among this many rows, which is about one screen. */
const UNFOLDED_ROWS = 20;
const UNFOLDED_BRANCHES_MAX = 12; // each open branch costs one request in each refresh
const SUBTREE = "of this topic and all topics below it";
const COLUMNS = [
  { name: "Topic" },
  { name: "Last value" },
  { name: "Age", title: `the latest message ${SUBTREE}`, attributes: NUMBER },
  { name: "Rate", title: SUBTREE, attributes: NUMBER },
  { name: "Messages", title: SUBTREE, attributes: NUMBER, priority: 3 },
].map(column => ({ ...column, cell: () => "" }));

/** `onSelect(topic)` reports a click on a topic that has a value. `focusPlot(topic)` moves to its plot. */
export class TopicTree {
  constructor(onSelect, focusPlot) {
    this.onSelect = onSelect;
    this.focusPlot = focusPlot;
    this.highlighted = [];
    this.isUnfolded = false;
    this.wasToggled = false; // by the user
    this.body = make("tbody");
    this.table = make("table", { class: "tree" }, make("thead", make("tr", ...COLUMNS.map(headerCell))), this.body);
    this.note = make("output");
    this.placeholder = make("p", { class: "placeholder", hidden: true });
    this.top = this.roots = new Branch(this, {}, 0);
  }

  /** Replaces the tree with a flat list of matches. An empty text restores the tree. */
  search(search) {
    this.top = search ? new Branch(this, { search }, 0) : this.roots;
    return this.top.refresh();
  }

  highlight(topics) {
    this.highlighted = topics;
    this.render();
  }

  async refresh() {
    // One request at a time leaves connections free for the user's clicks.
    for (const branch of this.top.branches()) if (branch.needsRefresh()) await branch.refresh();
    if (!this.isUnfolded && this.roots.rows.length) await this.unfold();
  }

  /** Opens the first branches, level by level, so that the view starts with values. */
  async unfold() {
    this.isUnfolded = true;
    const tried = new Set();
    while (tried.size < UNFOLDED_BRANCHES_MAX) {
      const rows = this.roots.descendants().slice(0, UNFOLDED_ROWS);
      const closed = rows.filter(row => row.node.has_children && !tried.has(row));
      const [row] = closed.sort((a, b) => a.depth - b.depth);
      if (!row) return;
      tried.add(row);
      const children = row.newBranch();
      await children.refresh();
      if (this.wasToggled) return;
      // A long branch would push the rows after it off the screen.
      if (children.rows.length <= UNFOLDED_ROWS || row === this.roots.descendants().at(-1)) row.show(children);
    }
  }

  render() {
    const rows = this.top.elements();
    setRows(this.body, rows);
    for (const row of rows) row.ariaCurrent = this.highlighted.includes(row.topic) ? "true" : null;
    const branches = this.top.branches();
    const error = branches.find(branch => branch.error)?.error;
    const isPartial = branches.some(branch => branch.page?.is_complete === false);
    this.note.className = error ? "error" : "caution";
    setText(this.note, error ?? (isPartial ? "Some topics or messages may be missing." : ""));
    this.placeholder.hidden = rows.length > 0 || Boolean(error);
    setText(this.placeholder, this.top === this.roots ? "No message has been published yet." : "Nothing matches.");
  }
}

/** One page of the topics that `query` selects: the roots, the children of `parent`, or the matches of `search`. */
class Branch {
  constructor(tree, query, depth) {
    Object.assign(this, { tree, query, depth, rows: [], cursors: [], requestId: 0 });
    this.range = make("small");
    this.previous = button("Previous", () => this.refresh(this.cursors.slice(0, -1)));
    this.next = button("Next", () => this.refresh([...this.cursors, this.page.next_cursor]));
    const controls = make("span", { class: "pager" }, this.previous, this.next, this.range);
    this.pager = make("tr", make("td", { colspan: COLUMNS.length - 1 }, controls));
    this.pager.style.setProperty("--depth", depth);
  }

  /** This branch and all open branches below it. */
  branches() {
    return [this, ...this.rows.flatMap(row => row.children?.branches() ?? [])];
  }

  /** The rows of this branch and of all open branches below it, from top to bottom. */
  descendants() {
    return this.rows.flatMap(row => [row, ...(row.children?.descendants() ?? [])]);
  }

  elements() {
    const rows = this.rows.flatMap(row => [row.element, ...(row.children?.elements() ?? [])]);
    return this.cursors.length || this.page?.next_cursor ? [...rows, this.pager] : rows;
  }

  needsRefresh() {
    if (this.isLoading) return false;
    if (this.error || !this.rows.length || !this.page.is_complete) return true;
    const [first, last] = [0, -1].map(i => this.rows.at(i).element.getBoundingClientRect());
    return first.top < innerHeight && last.bottom > 0;
  }

  /** Fetches the page after the last of `cursors`, which has one entry for each earlier page. */
  async refresh(cursors = this.cursors) {
    const requestId = ++this.requestId;
    const query = new URLSearchParams({ ...this.query, limit: PAGE_ROWS });
    if (cursors.length) query.set("cursor", cursors.at(-1));
    let page, error;
    this.isLoading = true;
    try {
      page = await fetchJson("topics", query);
    } catch (cause) {
      if (!(cause instanceof RequestError)) throw cause;
      error = sentence(cause.message);
    }
    if (requestId !== this.requestId) return; // a newer request is in flight
    if (page?.items.length === 0 && cursors.length) return this.refresh(cursors.slice(0, -1));
    const hasTurned = page && cursors !== this.cursors;
    Object.assign(this, { error, isLoading: false });
    if (page) this.take(page, cursors);
    this.tree.render();
    if (hasTurned) this.rows[0]?.element.scrollIntoView({ block: "center" });
  }

  take(page, cursors) {
    Object.assign(this, { page, cursors });
    const known = new Map(this.rows.map(row => [row.node.topic, row]));
    this.rows = page.items.map(node => (known.get(node.topic) ?? new Row(this, node.topic)).update(node));
    this.previous.disabled = !cursors.length;
    this.next.disabled = !page.next_cursor;
    const before = cursors.length * PAGE_ROWS;
    setText(this.range, `${count(before + 1)} to ${count(before + this.rows.length)}`);
  }
}

/** One topic. `children` is its branch while it is open. */
class Row {
  constructor({ tree, query, depth }, topic) {
    Object.assign(this, { tree, depth, isFlat: "search" in query, children: null });
    const name = link(this.isFlat ? topic : topic.split("/").at(-1), () => this.activate());
    const attributes = { type: "button", class: "toggle", "aria-label": `Topics below ${name.textContent}` };
    this.toggle = make("button", attributes, { "aria-expanded": "false", click: () => this.setOpen(!this.children) });
    this.element = Object.assign(tableRow(COLUMNS), { topic });
    this.element.style.setProperty("--depth", depth);
    this.element.cells[0].append(make("span", this.toggle, name), skipToPlot(() => tree.focusPlot(topic)));
  }

  update(node) {
    const [, value, age, rate, messages] = this.element.cells;
    this.node = node;
    this.toggle.disabled = this.isFlat || !node.has_children;
    const measured = node.value && measurements(node.value);
    const content = measured ? untrusted(measured) : preview(node.value);
    if (!content.isEqualNode(value.firstChild)) value.replaceChildren(content);
    setText(age, ago(node.age_s));
    setText(rate, frequency(node.rate));
    setText(messages, short(node.messages));
    return this;
  }

  activate() {
    if (this.node.value) this.tree.onSelect(this.node.topic);
    else this.toggle.click();
  }

  setOpen(isOpen) {
    this.tree.wasToggled = true;
    this.show(isOpen ? this.newBranch() : null);
    return this.children?.refresh();
  }

  newBranch() {
    return new Branch(this.tree, { parent: this.node.topic }, this.depth + 1);
  }

  show(children) {
    this.children = children;
    this.toggle.ariaExpanded = `${children !== null}`;
    this.tree.render();
  }
}

/** The measured fields of a payload that also has identifiers, counters or times. `null` for any other payload. */
function measurements({ samples = [] }) {
  // A batch has several samples of a field, and the last one remains.
  const measured = new Map(samples.filter(sample => !sample.is_metadata).map(sample => [sample.field, sample]));
  if (!measured.size || !samples.some(sample => sample.is_metadata)) return null;
  const describe = ({ field, number, unit, state }) => `${field} ${state ?? exact(number)} ${unit}`.trim();
  return [...measured.values()].map(describe).join(" · ");
}

/** The start of a value's payload. */
export function preview(value) {
  if (typeof value?.text === "string") return untrusted(value.is_truncated ? `${value.text}…` : value.text);
  return make("i", value && `${value.is_withheld ? "not shown" : "binary"}, ${bytes(value.bytes)}`);
}
