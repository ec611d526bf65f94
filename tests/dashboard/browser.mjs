// Chromium, driven over the pipe of its DevTools protocol. Needs no packages.

import { spawn } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

const PATIENCE_MS = 60000;

/** Starts a browser with one tab. */
export async function open({ width = 1400, height = 1000, dark = false } = {}) {
  const folder = await mkdtemp(join(tmpdir(), "dashboard-"));
  const program = process.env.CHROMIUM ?? "chromium";
  const child = spawn(
    program,
    [
      "--headless=new",
      "--no-sandbox",
      "--disable-gpu",
      "--disable-dev-shm-usage",
      "--hide-scrollbars",
      "--no-first-run",
      "--disable-background-networking",
      "--disable-component-update",
      "--no-proxy-server",
      "--remote-debugging-pipe",
      `--user-data-dir=${folder}`,
      "about:blank",
    ],
    { stdio: ["ignore", "ignore", "ignore", "pipe", "pipe"] },
  );
  const ended = new Promise(done => child.on("close", done));
  const tab = new Tab(child);
  const { targetInfos } = await tab.tell("Target.getTargets");
  tab.session = (
    await tab.tell("Target.attachToTarget", {
      targetId: targetInfos.find(info => info.type === "page").targetId,
      flatten: true,
    })
  ).sessionId;
  await Promise.all(
    ["Page.enable", "Runtime.enable", "Network.enable", "Audits.enable"].map(method => tab.tell(method)),
  );
  await tab.resize(width, height);
  await tab.tell("Emulation.setEmulatedMedia", {
    features: [{ name: "prefers-color-scheme", value: dark ? "dark" : "light" }],
  });
  tab.close = async () => {
    child.kill();
    await ended;
    await rm(folder, { recursive: true, force: true, maxRetries: 5 });
  };
  return tab;
}

/** One tab. `events` are the events of the protocol so far, as `[method, parameters]`. */
class Tab {
  /** Ends the browser. `open` sets it. */
  close = async () => {};

  constructor(child) {
    this.events = [];
    this.waiting = new Map();
    this.input = child.stdio[3];
    this.last = 0;
    let rest = Buffer.alloc(0);
    child.stdio[4].on("data", data => {
      rest = Buffer.concat([rest, data]);
      for (let end; (end = rest.indexOf(0)) >= 0; rest = rest.subarray(end + 1))
        this.hear(JSON.parse(rest.subarray(0, end)));
    });
    child.on("error", error => this.fail(error));
    child.on("close", code => this.fail(new Error(`the browser has ended with ${code}`)));
  }

  hear({ id, result, error, method, params }) {
    if (!id) {
      // An open dialog would block the page.
      if (method === "Page.javascriptDialogOpening")
        this.tell("Page.handleJavaScriptDialog", { accept: true });
      return this.events.push([method, params]);
    }
    const [resolve, reject] = this.waiting.get(id) ?? [];
    this.waiting.delete(id);
    if (error) reject?.(new Error(error.message));
    else resolve?.(result);
  }

  fail(error) {
    for (const [, reject] of this.waiting.values()) reject(error);
  }

  /** Sends a command, and resolves to its result. */
  tell(method, params = {}) {
    const id = ++this.last;
    return new Promise((resolve, reject) => {
      this.waiting.set(id, [resolve, reject]);
      setTimeout(() => {
        if (this.waiting.delete(id)) reject(new Error(`${method} has no answer`));
      }, PATIENCE_MS).unref();
      this.input.write(`${JSON.stringify({ id, method, params, sessionId: this.session })}\0`);
    });
  }

  go(url) {
    return this.tell("Page.navigate", { url });
  }

  /** The value of an expression in the page; promises are awaited. */
  async value(expression) {
    const { result, exceptionDetails } = await this.tell("Runtime.evaluate", {
      expression,
      awaitPromise: true,
      returnByValue: true,
    });
    if (exceptionDetails) throw new Error(exceptionDetails.exception?.description ?? exceptionDetails.text);
    return result.value;
  }

  /** Waits until an expression is true, and resolves to its value. */
  async until(expression, what = expression) {
    let fault = ""; // a page that is being loaded has no elements yet
    for (const end = Date.now() + PATIENCE_MS; Date.now() < end;) {
      const value = await this.value(expression).catch(error => {
        fault = ` (${error.message})`;
      });
      if (value) return value;
      await new Promise(done => setTimeout(done, 50));
    }
    throw new Error(`not within ${PATIENCE_MS / 1000} s: ${what}${fault}`);
  }

  /** Waits for a new event of the protocol whose parameters satisfy `isWanted`. */
  async event(name, isWanted) {
    const start = this.events.length;
    for (const end = Date.now() + PATIENCE_MS; Date.now() < end;) {
      if (this.events.slice(start).some(([method, parameters]) => method === name && isWanted(parameters))) return;
      await new Promise(done => setTimeout(done, 50));
    }
    throw new Error(`not within ${PATIENCE_MS / 1000} s: ${name}`);
  }

  /** Replaces the contents of an input field. */
  async type(selector, text) {
    await this.value(`document.querySelector(${JSON.stringify(selector)}).select()`);
    await this.tell("Input.insertText", { text });
  }

  /** Presses a key that has no character, or Enter. */
  async press(key) {
    const code = { Tab: 9, Enter: 13, Escape: 27, Delete: 46, ArrowLeft: 37, ArrowRight: 39 }[key];
    await this.tell("Input.dispatchKeyEvent", {
      type: "keyDown",
      key,
      windowsVirtualKeyCode: code,
      text: key === "Enter" ? "\r" : undefined,
    });
    await this.tell("Input.dispatchKeyEvent", { type: "keyUp", key, windowsVirtualKeyCode: code });
  }

  /** Resizes the window. A narrow window emulates a phone. */
  resize(width, height) {
    return this.tell("Emulation.setDeviceMetricsOverride", {
      width,
      height,
      deviceScaleFactor: 1,
      mobile: width < 600,
    });
  }

  /** Takes a screenshot, as PNG. */
  async picture() {
    return Buffer.from((await this.tell("Page.captureScreenshot", { format: "png" })).data, "base64");
  }
}
