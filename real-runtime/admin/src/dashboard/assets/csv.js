// CSV files (RFC 4180) in which a spreadsheet reads a client's text as text.

import { make } from "./dom.js";

/** @typedef {string | number | boolean | Date | null | undefined} Cell */

const BYTE_ORDER_MARK = "\ufeff"; // Excel needs it to recognize UTF-8
const FILE_NAME_MAX = 100; // characters
/** Text that could become a formula, number, date or Boolean, such as =1+1, 007, Mar-1 or true. */
const CONVERTIBLE = /^(?:[^\p{L}{[]|\p{L}+[-./ ]*\d[-\d.,/: ]*$|(?:true|false)\s*$)/iu;
/** A spreadsheet that expects another separator ignores the quotes, and can start a formula here. */
const INNER_FORMULA = /[;\t\r\n](?=[ "]*[-+=@])/g;

/**
 * Saves `rows` in a file that is named after `name`.
 * @param {string} name
 * @param {Cell[][]} rows
 */
export function downloadCsv(name, rows) {
  const lines = rows.map(row => `${row.map(csvCell).join(",")}\r\n`);
  saveCsv(name, new Blob(lines));
}

/**
 * Saves `content`, after a byte order mark, in a file that is named after `name`.
 * @param {string} name
 * @param {Blob} content
 */
export function saveCsv(name, content) {
  const href = URL.createObjectURL(new Blob([BYTE_ORDER_MARK, content], { type: "text/csv" }));
  const stem = name.slice(0, FILE_NAME_MAX).match(/[\p{L}\d]+/gu)?.join("-") ?? "values";
  make("a", { href, download: `${stem}.csv` }).click();
  URL.revokeObjectURL(href);
}

/**
 * Encodes one cell. An apostrophe precedes any text that a spreadsheet would evaluate or convert.
 * @param {Cell} cell
 */
export function csvCell(cell) {
  if (cell instanceof Date) return cell.toISOString();
  if (typeof cell !== "string") return `${cell ?? ""}`;
  const text = (CONVERTIBLE.test(cell) ? `'${cell}` : cell).replace(INNER_FORMULA, "$&'");
  return /[",;\s]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}
