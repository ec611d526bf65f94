// A searchable, sortable list that shows one page of a paginated route.

import { fetchJson, RequestError } from "./api.js";
import { make, sentence, setText } from "./dom.js";
import { count } from "./numbers.js";
import { button, headerCell, isInUse, scrollable, tableRow } from "./tables.js";
import { choice, searchField } from "./toolbar.js";

const PAGE_ROWS = 50;

/**
 * Lists `api/v1/PATH` in `panel`.
 * - `noun` has the singular and plural of an item, and `key(row)` identifies a row.
 * - `columns` are described in tables.js. A column with `sort` can be sorted by that field.
 * - `searches` maps query parameters to the labels of their search fields. Every list has `search`.
 * - `choices` maps query parameters to the options of a `choice`.
 * - `tools` are buttons above the list, and `empty` explains a list without items.
 * - `remark(page)` returns a sentence to show below the list.
 * - `layout` arranges a row on a phone: `stacked` gives the wrapping cell a line, and `cards` labels each cell.
 * - `load(query)` replaces the request for a page. Its result may override `noun` and `empty`.
 * @template Row
 */
export class Listing {
  /**
   * @param {HTMLElement} panel
   * @param {{
   *   path: string, noun: string[], key: (row: Row) => string, columns: import("./tables.js").Column<Row>[],
   *   searches?: Record<string, string>, choices?: Record<string, Record<string, string>>, tools?: Node[],
   *   empty?: string, remark?: (page: object) => string, layout?: "stacked" | "cards",
   *   load?: (query: Record<string, string | undefined>) => Promise<{ items: Row[], total: number }>,
   * }} options
   */
  constructor(panel, options) {
    const { path, noun, key, columns, searches, choices = {}, tools = [] } = options;
    const { empty = "", remark, layout = "", load = query => fetchJson(path, query) } = options;
    Object.assign(this, { load, noun, key, columns, empty, remark, query: {}, requestId: 0 });
    this.cursors = []; // of the pages after the first, up to the current page
    this.note = make("output");
    this.previous = button("Previous", () => this.turnTo(this.cursors.slice(0, -1)));
    this.next = button("Next", () => this.nextCursor && this.turnTo([...this.cursors, this.nextCursor]));
    this.pager = make("nav", { class: "pager", "aria-label": `Pages of ${noun[1]}`, hidden: true }, this.previous, this.next);
    this.head = make("tr", ...columns.map(column => this.header(column)));
    this.body = make("tbody");
    this.frame = scrollable(noun[1], { class: `${path} ${layout}` }, make("thead", this.head), this.body);
    this.placeholder = make("p", { class: "placeholder", hidden: true });
    const setter = name => value => this.change({ [name]: value });
    const labels = { search: `Search ${noun[1]}`, ...searches };
    const fields = [
      ...Object.entries(labels).map(([name, label]) => searchField(label, setter(name), name)),
      ...Object.entries(choices).map(([name, options]) => choice(name, options, setter(name))),
    ];
    this.toolbar = make("div", { class: "tools" }, ...fields, this.note, make("span", { class: "buttons" }, ...tools));
    this.footnote = make("p", { class: "remark" });
    panel.append(this.toolbar, this.frame, this.placeholder, make("div", { class: "list-foot" }, this.footnote, this.pager));
  }

  header(column) {
    const { name, sort } = column;
    if (sort === undefined) return headerCell(column);
    const attributes = { ...column.attributes, "data-sort": sort };
    return headerCell({ ...column, attributes, name: button(name, () => this.change({ sort })) });
  }

  /** Lists all items of the choice with this label. */
  choose(label) {
    this.query.search = this.toolbar.querySelector("[name=search]").value = "";
    [...this.toolbar.querySelectorAll(".choice button")].find(button => button.textContent === label).click();
  }

  /** Changes the search or sort order, and fetches the first page. */
  change(query) {
    Object.assign(this.query, query);
    this.turnTo([]);
  }

  turnTo(cursors) {
    this.cursors = cursors;
    this.nextCursor = null;
    this.note.scrollIntoView({ block: "nearest" });
    return this.refresh("polite");
  }

  /** Fetches the page. `live` is the note's aria-live, so that screen readers announce only user actions. */
  async refresh(live = "off") {
    this.note.setAttribute("aria-live", live);
    const requestId = ++this.requestId;
    let page;
    try {
      page = await this.load({ ...this.query, limit: PAGE_ROWS, cursor: this.cursors.at(-1) });
    } catch (error) {
      if (!(error instanceof RequestError)) throw error;
      const stale = this.body.rows.length ? " These rows are stale." : "";
      if (requestId === this.requestId) this.showNote(`${sentence(error.message)}${stale}`, "error");
      return;
    }
    if (requestId !== this.requestId) return; // a newer request is in flight
    if (!page.items.length && this.cursors.length) return this.turnTo(this.cursors.slice(0, -1));
    this.page = page; // for the forms that depend on the list's other fields
    this.nextCursor = page.next_cursor;
    this.showRows(page.items, live === "polite");
    this.showPager();
    this.showNote(this.describe(page));
    setText(this.footnote, this.remark?.(page) ?? "");
    const isSearching = Object.entries(this.query).some(([name, value]) => value && name !== "sort");
    this.placeholder.hidden = page.items.length > 0 || !page.is_complete;
    setText(this.placeholder, page.empty ?? (isSearching ? "Nothing matches." : this.empty));
  }

  describe({ total, is_complete, noun: forms = this.noun }) {
    const noun = forms[total === 1 ? 0 : 1];
    const all = is_complete ? count(total) : total ? `at least ${count(total)}` : "unknown number of";
    return `${all} ${noun}${this.pager.hidden ? "" : `, page ${this.cursors.length + 1}`}`;
  }

  showNote(text, kind = "") {
    this.note.className = kind;
    setText(this.note, text);
  }

  showPager() {
    this.previous.disabled = !this.cursors.length;
    this.next.disabled = !this.nextCursor;
    this.pager.hidden = this.previous.disabled && this.next.disabled;
  }

  showRows(rows, isRequested) {
    const { head, body, columns } = this;
    const sort = this.query.sort ?? "";
    for (const th of head.querySelectorAll("[data-sort]")) {
      if (th.dataset.sort === sort) th.setAttribute("aria-sort", sort ? "descending" : "ascending");
      else th.removeAttribute("aria-sort");
    }
    if (isInUse(body) && !isRequested) return; // keep the user's click or text selection
    const buttonsOf = row => [...(row?.querySelectorAll("button") ?? [])];
    const focused = [...body.rows].find(row => row.contains(document.activeElement));
    const index = buttonsOf(focused).indexOf(document.activeElement);
    body.replaceChildren(...rows.map(row => Object.assign(tableRow(columns, row), { key: this.key(row) })));
    if (focused) (buttonsOf([...body.rows].find(row => row.key === focused.key))[index] ?? this.frame).focus();
  }
}
