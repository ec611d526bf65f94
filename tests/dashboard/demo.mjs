// Usage: node demo.mjs PATH_TO_CHAOS [--screenshot FILE]. Presents `chaos demo` in Chromium, with the keyboard:
// loses the node that holds the logger's backlog, suspends the quorum, and resets.
// docs/guide/demo.png is the screenshot.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { writeFile } from "node:fs/promises";
import { createInterface } from "node:readline";
import { parseArgs } from "node:util";
import { open } from "./browser.mjs";
import { checkIsolation } from "./check.mjs";
import { Page } from "./page.mjs";

const { values, positionals } = parseArgs({
  options: { screenshot: { type: "string" } },
  allowPositionals: true,
});
if (!positionals[0]) throw new Error("missing argument: the path of the chaos executable");
const [WIDTH, HEIGHT] = [1400, 840];
/** The number of readings that queue up before the node is lost. The picture has a longer backlog. */
const BACKLOG = values.screenshot ? 120 : 20;

/** Expressions for an element of one side, and for one of its counts. */
const part = (side, selector) => `document.querySelector('section[aria-label=${side}] ${selector}')`;
const count = (side, name) => `Number(${part(side, `.${name} dd`)}.textContent.replaceAll(",", ""))`;
const onBothSides = condition => ["routes", "ownership"].map(condition).join(" && ");

async function press(tab, name) {
  const button = `document.querySelector('button[aria-label="${name}"][aria-disabled=false]')`;
  await tab.until(`${button}.focus(), true`, `the button "${name}" is enabled`);
  await tab.press("Enter");
}

async function present(tab, url, demo) {
  const page = new Page(tab);
  // Animation would cost most of the test's CPU time.
  await tab.tell("Emulation.setEmulatedMedia", {
    features: [{ name: "prefers-reduced-motion", value: "reduce" }],
  });
  await tab.go(url);
  await tab.until(
    onBothSides(side => `${count(side, "delivered")} > 0 && ${part(side, ".rate.busy")} !== null`),
  );

  await press(tab, "Stop logger");
  await tab.until(onBothSides(side => `${part(side, ".logger.off")} !== null`));
  // Count only readings that are acknowledged after the logger has left.
  const [acknowledged, lost] = await tab.value(
    `[${count("routes", "acknowledged")}, ${count("routes", "lost")}]`,
  );
  await tab.until(`${count("routes", "acknowledged")} >= ${acknowledged + BACKLOG}`);
  await tab.until(`${count("ownership", "waiting")} >= ${BACKLOG}`);
  // This is node 2, unless an overloaded host has made the logger move.
  const [, node] = (await tab.value(`${part("routes", ".diagram")}.ariaLabel`)).match(
    /logger: off, node (\d)/,
  );
  await press(tab, `Lose node ${node}`);
  await page.shows(`Node ${node} is lost for good, the logger is off`);
  if (values.screenshot) await tab.until(`${count("ownership", "waiting")} >= ${BACKLOG * 1.5}`);
  assert.equal(
    await tab.value(count("routes", "lost")),
    lost,
    "the logger has seen no evidence of a loss yet",
  );

  await press(tab, "Start logger");
  await tab.until(`${count("routes", "lost")} >= ${BACKLOG}`, "routes has lost the backlog");
  await tab.until(`${part("ownership", ".verdict.good")} !== null`, "ownership has delivered the backlog");
  assert.equal(await tab.value(count("ownership", "lost")), 0);
  if (values.screenshot) {
    const delivered = await tab.value(count("ownership", "delivered"));
    await tab.until(`${count("ownership", "delivered")} >= ${delivered + BACKLOG}`);
    await tab.value("document.activeElement.blur()");
    await writeFile(values.screenshot, await tab.picture());
  }
  for (const side of ["routes", "ownership"])
    console.log(`${side}: ${await tab.value(`${part(side, ".verdict")}.textContent`)}`);
  const size = await tab.value(
    `[document.documentElement.scrollWidth, document.documentElement.scrollHeight]`,
  );
  assert.deepEqual(size, [WIDTH, HEIGHT], "the page fits the screen");

  assert.equal(await tab.value(`document.querySelector(".outage, .stopped")`), null, "two nodes suffice");
  await press(tab, `Pause node ${(Number(node) % 3) + 1}`);
  await page.shows("Stopped: no quorum. Sensors hold");
  await tab.until(`${part("ownership", ".chart .outage")} !== null`, "the chart shows the outage");
  assert.equal(await tab.value(part("routes", ":is(.outage, .stopped)")), null, "routes needs no quorum");
  await press(tab, "Heal");
  await tab.until(`${part("ownership", ".stopped")} === null`, "the quorum is back");

  await press(tab, "Reset");
  await page.shows("Two architectures under the same faults");
  await tab.until(onBothSides(side => `${count(side, "delivered")} > 0 && ${count(side, "lost")} === 0`));
  assert.equal(await tab.value(`document.querySelectorAll(".node.up").length`), 6);

  demo.kill("SIGINT");
  assert.deepEqual(await once(demo, "exit"), [0, null]);
  await page.shows("The demonstration does not respond");
  checkIsolation(tab, url);
}

const tab = await open({ width: WIDTH, height: HEIGHT });
const demo = spawn(positionals[0], ["demo", "--port", "0"], { stdio: ["ignore", "pipe", "inherit"] });
try {
  const { value: line } = await createInterface(demo.stdout)[Symbol.asyncIterator]().next();
  assert.match(line ?? "", /^open http:/);
  await present(tab, line.slice("open ".length), demo);
} catch (error) {
  console.error(await tab.value("document.body.innerText"));
  throw error;
} finally {
  demo.kill();
  await tab.close();
}
