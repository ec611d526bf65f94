// The building blocks of lists and detail views. A column has a `name` and a `cell(row)`, and optionally
// a `title` and `attributes`.

import { make, untrusted } from "./dom.js";

export const NUMBER = { class: "number" };

/** Client-supplied text that may be absent. */
export const optional = text => (text === null || text === undefined ? null : untrusted(text));

/** Client-supplied text as a button that opens a detail view. */
export const link = (text, click) => make("button", { type: "button", class: "link", click }, untrusted(text));

export const button = (label, click) => make("button", { type: "button", click }, label);

/** The last column of a list. `buttons(row)` returns its buttons. */
export const actionColumn = buttons => ({
  name: "Actions",
  attributes: { class: "actions" },
  cell: row => make("span", ...buttons(row)),
});

export const headerCell = ({ name, title, attributes }) => make("th", { scope: "col", title }, attributes, name);

export const tableRow = (columns, row) =>
  make("tr", ...columns.map(({ cell, attributes }) => make("td", attributes, cell(row) ?? "–")));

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
