// The building blocks of lists and detail views. A column has a `name` and a `cell(row)`, and optionally
// a `title`, `attributes` and a `priority`: narrow windows omit priority 3, and phones also priority 2.

import { make, untrusted } from "./dom.js";
import { ago, moment } from "./numbers.js";

/**
 * @template Row
 * @typedef {{
 *   name: string, cell: (row: Row) => Node | string | null | undefined,
 *   title?: string, attributes?: object, priority?: number, sort?: string,
 * }} Column
 */

export const NUMBER = { class: "number" };
export const WRAP = { class: "wrap" };

/** An age in seconds, with the time as its tooltip. Null if the age is unknown. */
export const age = (seconds, timeMs) =>
  Number.isFinite(seconds) ? make("time", { title: moment(timeMs) }, ago(seconds)) : null;

/** A state in the colour of `style`: `good`, `soft`, `caution` or `error`. */
export const badge = (style, label) => make("span", { class: `badge ${style}` }, label);

/** Whether the user is clicking or has selected text in `element`, which an update would interrupt. */
export function isInUse(element) {
  const selection = getSelection();
  return element.matches(":active") || (!selection.isCollapsed && element.contains(selection.anchorNode));
}

/** Client-supplied text that may be absent. */
export const optional = text => (text === null || text === undefined ? null : untrusted(text));

/** Client-supplied text as a button that opens a detail view. */
export const link = (text, click) => make("button", { type: "button", class: "link", click }, untrusted(text));

export const button = (label, click) => make("button", { type: "button", click }, label);

/** A button that only the keyboard reaches. It skips the controls between a topic and its plot. */
export const skipToPlot = click => make("button", { type: "button", class: "skip", "aria-label": "Go to plot", click });

/** The last column of a list. `buttons(row)` returns its buttons. */
export const actionColumn = buttons => ({
  name: "Actions",
  attributes: { class: "actions" },
  cell: row => make("span", ...buttons(row)),
});

/** @param {Column<never>} column */
export const headerCell = ({ name, title, attributes, priority }) =>
  make("th", { scope: "col", title, "data-priority": priority }, attributes, name);

export const tableRow = (columns, row) =>
  make(
    "tr",
    ...columns.map(({ name, cell, attributes, priority }) =>
      make("td", attributes, { "data-label": name, "data-priority": priority }, cell(row) ?? "–"),
    ),
  );

/** Makes `rows` the content of `body`. Rows that remain are not moved, so that they keep the focus. */
export function setRows(body, rows) {
  const kept = new Set(rows);
  for (const row of [...body.rows]) if (!kept.has(row)) row.remove();
  let next = body.firstChild;
  for (const row of rows) {
    if (row === next) next = next.nextSibling;
    else body.insertBefore(row, next);
  }
}

/** A table that scrolls if it is too large, also by keyboard. */
export const scrollable = (label, ...parts) =>
  make("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": label }, make("table", ...parts));

/** A table with fixed rows. */
export const table = (label, columns, rows) =>
  scrollable(
    label,
    make("thead", make("tr", ...columns.map(headerCell))),
    make("tbody", ...rows.map(row => tableRow(columns, row))),
  );

/** A heading and a table, or only the heading if there are no rows. */
export const titledTable = (title, columns, rows) =>
  make("section", make("h3", title), rows.length > 0 && table(title, columns, rows));

/** A description list of `{ name: value }`, without the values that are null or undefined. */
export const properties = values =>
  make(
    "dl",
    ...Object.entries(values)
      .filter(([, value]) => value !== null && value !== undefined)
      .map(([name, value]) => make("div", make("dt", name), make("dd", value))),
  );
