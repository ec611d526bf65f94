// Operates the dashboard as a user does: with the mouse and keyboard, by the labels on the page.

import assert from "node:assert/strict";
import { mkdtemp, readdir, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

const json = JSON.stringify;
/** An expression for the topmost dialog, or the page if no dialog is open. */
const SCOPE = `([...document.querySelectorAll("dialog[open]")].at(-1) ?? document.body)`;
/** An expression for the visible row that has a cell with exactly this text. */
const rowWith = text =>
  `[...${SCOPE}.querySelectorAll("[role=tabpanel]:not([hidden]) tbody tr")].find(row => [...row.cells].some(cell => cell.textContent === ${json(text)}))`;

export class Page {
  /** `tab` comes from browser.mjs. */
  constructor(tab) {
    this.tab = tab;
  }

  /** Clicks the enabled button with this label, optionally in the row that has a cell with the text `row`. */
  async click(label, row) {
    const scope = row === undefined ? SCOPE : rowWith(row);
    // One evaluation finds and clicks the button, because the page may replace its row at any time.
    await this.tab.until(
      `(() => {
        const button = [...${scope}.querySelectorAll("button:enabled")].find(button => button.textContent === ${json(label)} && button.offsetParent);
        button?.focus();
        button?.click();
        return Boolean(button);
      })()`,
      `there is a button ${json(label)}${row ? ` for ${json(row)}` : ""}`,
    );
  }

  /** Double-clicks the button with this label, so slowly that the page can react to the first click. */
  async doubleClick(label) {
    for (const clickCount of [1, 2]) {
      const { x, y } = await this.tab.until(
        `[...${SCOPE}.querySelectorAll("button:enabled")].find(button => button.textContent === ${json(label)} && button.offsetParent).getBoundingClientRect().toJSON()`,
      );
      for (const type of ["mousePressed", "mouseReleased"])
        await this.tab.tell("Input.dispatchMouseEvent", { type, x: x + 5, y: y + 5, button: "left", clickCount });
      await this.tab.until(`!document.querySelector("dialog [aria-busy]")`);
    }
  }

  /** Fills in the topmost dialog's fields by name. */
  async fill(values) {
    for (const [name, value] of Object.entries(values)) {
      const field = `${SCOPE}.querySelector("[name=${name}]")`;
      const type = await this.tab.until(`${field}.type`);
      if (type === "checkbox") await this.tab.value(`${field}.checked = ${value}`);
      else if (type === "select-one") await this.tab.value(`${field}.value = ${json(value)}`);
      else {
        await this.tab.value(`${field}.focus(), ${field}.select()`);
        await (value ? this.tab.tell("Input.insertText", { text: value }) : this.tab.press("Delete"));
      }
    }
  }

  /** Types into a search field of the selected view. */
  async search(text, index = 0) {
    const field = `document.querySelectorAll("[role=tabpanel]:not([hidden]) [name=search]")[${index}]`;
    await this.tab.value(`${field}.focus(), ${field}.select()`);
    await (text ? this.tab.tell("Input.insertText", { text }) : this.tab.press("Delete"));
  }

  /** Submits the topmost dialog with the button `label`, and resolves to the notice of its success. */
  async submit(label, values = {}) {
    await this.fill(values);
    await this.assertNoMarkup();
    await this.tab.value(`document.querySelector("#notice button")?.click()`);
    await this.click(label);
    const { notice, error } = await this.tab.until(
      `(() => {
        const notice = document.querySelector("#notice span")?.textContent;
        // A closed dialog stays in the document until the next animation frame.
        const error = ${SCOPE}.querySelector("dialog[open] [role=alert]")?.textContent;
        return (notice || error) && { notice, error };
      })()`,
      `${label} has a result`,
    );
    assert.ok(notice, `${label} failed: ${error}`);
    await this.assertNoMarkup();
    return notice;
  }

  /** Waits until the topmost dialog, or else the page, shows each of `texts` literally. */
  async shows(...texts) {
    for (const text of texts)
      await this.tab.until(`${SCOPE}.innerText.includes(${json(text)})`, `the page shows ${json(text)}`).catch(async error => {
        throw new Error(`${error.message}; it shows:\n${await this.tab.value(`${SCOPE}.innerText`)}`);
      });
    await this.assertNoMarkup();
  }

  /** Waits for a row that has a cell with exactly this text, and whose whole text matches `pattern`. */
  async lists(text, pattern = /^/) {
    await this.tab.until(`${pattern}.test(${rowWith(text)}.textContent)`, `${json(text)} is listed with ${pattern}`);
    await this.assertNoMarkup();
  }

  doesNotList(text) {
    return this.tab.until(`!${rowWith(text)}`, `${json(text)} is not listed`);
  }

  /** Clicks a button that saves a file, and resolves to the file's name and text. */
  async download(label) {
    const downloadPath = await mkdtemp(join(tmpdir(), "dashboard-download-"));
    try {
      await this.tab.tell("Page.setDownloadBehavior", { behavior: "allow", downloadPath });
      const completed = this.tab.event("Page.downloadProgress", ({ state }) => state === "completed");
      await Promise.all([completed, this.click(label)]);
      const [name] = await readdir(downloadPath);
      return { name, text: await readFile(join(downloadPath, name), "utf8") };
    } finally {
      await rm(downloadPath, { recursive: true });
    }
  }

  /** Closes all dialogs with the Escape key. */
  async escape() {
    while (await this.tab.value(`document.querySelector("dialog[open]") !== null`)) await this.tab.press("Escape");
  }

  /** Fails if any text has become an element that the dashboard never creates. */
  async assertNoMarkup() {
    const selector = "img, iframe, marquee, body script, [onerror], [onload]";
    assert.deepEqual(await this.tab.value(`[...document.querySelectorAll("${selector}")].map(element => element.outerHTML)`), []);
  }
}
