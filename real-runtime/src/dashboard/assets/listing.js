// A searchable, sortable list that fetches a limited number of rows.

import { fetchJson, RequestError } from "./api.js";
import { make, setText } from "./dom.js";
import { count } from "./numbers.js";

const LIMIT_INITIAL = 50;
const LIMIT_MAX = 1000; // rows
const DEBOUNCE_MS = 250; // after a keystroke

/**
 * `tables` describe the response of `api/PATH`: `rows` and `total` are names of its fields, and
 * `columns` have a `name` and a `cell(row)`. A column with `sort` can be sorted by that field.
 */
export class Listing {
  constructor(panel, { path, hint, tables }) {
    Object.assign(this, { path, search: "", sort: "", limit: LIMIT_INITIAL, requestId: 0 });
    this.note = make("output");
    this.more = make(
      "button",
      { type: "button", hidden: true, click: () => this.change({ limit: Math.min(this.limit * 4, LIMIT_MAX) }) },
      "Show more",
    );
    panel.append(make("div", { class: "tools" }, this.field(hint), this.note));
    this.tables = tables.map(table => {
      const head = make("tr", ...table.columns.map(column => this.header(column)));
      const body = make("tbody");
      const caption = table.caption ? [make("caption", table.caption)] : [];
      const frame = { class: "scroll", tabindex: 0, role: "region", "aria-label": table.caption ?? path };
      panel.append(make("div", frame, make("table", { class: path }, ...caption, make("thead", head), body)));
      return { ...table, head, body };
    });
    panel.append(this.more);
  }

  field(hint) {
    const input = make("input", {
      type: "search",
      placeholder: hint,
      "aria-label": hint,
      autocomplete: "off",
      spellcheck: "false",
    });
    let typing;
    input.addEventListener("input", () => {
      clearTimeout(typing);
      typing = setTimeout(() => this.change({ search: input.value, limit: LIMIT_INITIAL }), DEBOUNCE_MS);
    });
    return input;
  }

  header({ name, title, sort, attributes = {} }) {
    if (sort === undefined) return make("th", { scope: "col", title }, attributes, name);
    const button = make("button", { type: "button", click: () => this.change({ sort, limit: LIMIT_INITIAL }) }, name);
    return make("th", { scope: "col", title, "data-sort": sort }, attributes, button);
  }

  /** Changes the search, sort order or limit, and fetches the rows. */
  change(changes) {
    Object.assign(this, changes);
    this.refresh("polite");
  }

  /** Fetches the rows. `live` is the note's aria-live, so that screen readers announce only user actions. */
  async refresh(live = "off") {
    this.note.setAttribute("aria-live", live);
    const requestId = ++this.requestId;
    const { search, sort, limit } = this;
    let response;
    try {
      response = await fetchJson(this.path, { search, sort, limit });
    } catch (error) {
      if (!(error instanceof RequestError)) throw error;
      if (requestId === this.requestId) setText(this.note, "The node is not responding; these rows are stale.");
      return;
    }
    if (requestId !== this.requestId) return; // a newer request is in flight
    const found = this.tables.map(table => {
      const rows = response[table.rows] ?? [];
      const total = response[table.total] ?? rows.length;
      this.fill(table, rows);
      const isPartial = response.is_complete === false;
      const all = isPartial ? (total ? `at least ${count(total)}` : "unknown number of") : count(total);
      return {
        isAll: rows.length >= total,
        text: `${rows.length < total ? `${count(rows.length)} of ` : ""}${all} ${table.what}`,
      };
    });
    const isAll = found.every(({ isAll }) => isAll);
    const isMost = limit >= LIMIT_MAX;
    this.more.hidden = isAll || isMost;
    setText(
      this.note,
      `${found.map(({ text }) => text).join(", ")}${!isAll && isMost ? "; use the search to find the rest" : ""}`,
    );
  }

  fill({ head, body, columns }, rows) {
    for (const th of head.querySelectorAll("[data-sort]")) {
      if (th.dataset.sort === this.sort) th.setAttribute("aria-sort", this.sort ? "descending" : "ascending");
      else th.removeAttribute("aria-sort");
    }
    const selection = getSelection();
    if (!selection.isCollapsed && body.contains(selection.anchorNode)) return; // keep the user's text selection
    const focused = body.contains(document.activeElement) ? document.activeElement.dataset.key : null;
    const cells = row => columns.map(({ cell, attributes = {} }) => make("td", attributes, cell(row) ?? "–"));
    body.replaceChildren(...rows.map(row => make("tr", ...cells(row))));
    if (focused) [...body.querySelectorAll("button")].find(button => button.dataset.key === focused)?.focus();
  }
}
