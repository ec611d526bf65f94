// A searchable list: some rows of what the nodes know, never all.

import { ask, NoAnswer } from "./api.js";
import { make, say } from "./dom.js";
import { count } from "./numbers.js";

const FIRST = 50;
const MOST = 1000; // rows
const PAUSE_MS = 250; // after a keystroke

/**
 * `tables` say what an answer of `api/PATH` holds: `rows` and `total` are names of its fields, and
 * `columns` have a `name` and a `cell(row)`. Those with `sort` can be sorted by that field.
 */
export class Listing {
  constructor(panel, { path, hint, tables }) {
    Object.assign(this, { path, search: "", sort: "", limit: FIRST, asked: 0 });
    this.note = make("output");
    this.more = make(
      "button",
      { type: "button", hidden: true, click: () => this.change({ limit: Math.min(this.limit * 4, MOST) }) },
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
      typing = setTimeout(() => this.change({ search: input.value, limit: FIRST }), PAUSE_MS);
    });
    return input;
  }

  header({ name, title, sort, look = {} }) {
    if (sort === undefined) return make("th", { scope: "col", title }, look, name);
    const button = make("button", { type: "button", click: () => this.change({ sort, limit: FIRST }) }, name);
    return make("th", { scope: "col", title, "data-sort": sort }, look, button);
  }

  /** Asks for other rows. */
  change(wish) {
    Object.assign(this, wish);
    this.refresh("polite");
  }

  /** Asks again. Screen readers tell only what somebody asked for: `live` is the note's aria-live. */
  async refresh(live = "off") {
    this.note.setAttribute("aria-live", live);
    const asked = ++this.asked;
    const { search, sort, limit } = this;
    let answer;
    try {
      answer = await ask(this.path, { search, sort, limit });
    } catch (error) {
      if (!(error instanceof NoAnswer)) throw error;
      if (asked === this.asked) say(this.note, "No answer; these rows are older.");
      return;
    }
    if (asked !== this.asked) return; // a later question is under way
    const found = this.tables.map(table => {
      const rows = answer[table.rows] ?? [];
      const total = answer[table.total] ?? rows.length;
      this.fill(table, rows);
      const isPartial = answer.is_complete === false;
      const all = isPartial ? (total ? `at least ${count(total)}` : "unknown number of") : count(total);
      return {
        isAll: rows.length >= total,
        text: `${rows.length < total ? `${count(rows.length)} of ` : ""}${all} ${table.what}`,
      };
    });
    const isAll = found.every(({ isAll }) => isAll);
    const isMost = limit >= MOST;
    this.more.hidden = isAll || isMost;
    say(
      this.note,
      `${found.map(({ text }) => text).join(", ")}${!isAll && isMost ? "; search for the others" : ""}`,
    );
  }

  fill({ head, body, columns }, rows) {
    for (const th of head.querySelectorAll("[data-sort]")) {
      if (th.dataset.sort === this.sort) th.setAttribute("aria-sort", this.sort ? "descending" : "ascending");
      else th.removeAttribute("aria-sort");
    }
    const selection = getSelection();
    if (!selection.isCollapsed && body.contains(selection.anchorNode)) return; // somebody is copying
    const focused = body.contains(document.activeElement) ? document.activeElement.dataset.key : null;
    const cells = row => columns.map(({ cell, look = {} }) => make("td", look, cell(row) ?? "–"));
    body.replaceChildren(...rows.map(row => make("tr", ...cells(row))));
    if (focused) [...body.querySelectorAll("button")].find(button => button.dataset.key === focused)?.focus();
  }
}
