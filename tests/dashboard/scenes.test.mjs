// Usage: node scenes.test.mjs. Tests the dashboard in each scene, and its interactions.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { open } from "./browser.mjs";
import { check } from "./check.mjs";
import { serve } from "./mock.mjs";
import { HOSTILE } from "./scenes.mjs";

// Starting a browser takes seconds, so all tests share one.
const tab = await open();
after(() => tab.close());

const EXPECTED = {
  healthy: {},
  "node-down": { down: "2" },
  "no-quorum": { down: "2,3", "no-quorum": "all" },
  "some-without-quorum": { down: "2,4", "no-quorum": "3,7,8,13" },
  "large-down": { down: "5,12" },
  electing: { down: "2" },
  flooding: { down: "3" },
  single: {},
  drained: {},
  token: { token: "correct horse" },
};

for (const [name, expected] of Object.entries(EXPECTED)) {
  test(`the dashboard reports the cluster state: ${name}`, async () => {
    const server = await serve(name);
    try {
      await check(tab, server.url, expected);
    } finally {
      server.close();
    }
  });
}

test("the dashboard shows the health that the node reports, and unknown numbers as unknown", async () => {
  for (const [name, selector, wanted, unwanted] of [
    ["healthy", "header", /Tolerates 1 node failure as configured, 1 right now/, /unknown|at least/],
    ["no-quorum", "header", /0 right now[^]*sessions unknown/, /\b0 sessions/],
    ["no-quorum", "#shards tbody", /unknown/, /\b0 B/],
    ["some-without-quorum", "#totals", /at least [\d,]+ sessions/, /unknown/],
    ["broken", "header", /Node 3 cannot serve[^]*<img src=x/, / down/],
    ["missing-link", "header", /No link between nodes 1 and 3/, /All 3 nodes are up/],
    ["flooding", "body", /Node 3 is down/, /quorum|Tolerates/i],
    ["single", "body", /The node is up/, /quorum|Tolerates/i],
  ]) {
    const server = await serve(name);
    try {
      await tab.go(server.url);
      await tab.until(`location.href === "${server.url}" && !document.querySelector("#picture").hidden`);
      const text = await tab.value(`document.querySelector("${selector}").innerText`);
      assert.match(text, wanted, name);
      assert.doesNotMatch(text, unwanted, name);
    } finally {
      server.close();
    }
  }
});

test("client-supplied text is never interpreted as markup", async () => {
  const server = await serve("hostile");
  try {
    await check(tab, server.url, { client: HOSTILE.filter(text => text.length < 1000) });
  } finally {
    server.close();
  }
});

test("client-supplied text is escaped in every list and in a trace, at phone width", async () => {
  const server = await serve("hostile");
  await tab.resize(390, 844);
  try {
    await tab.go(server.url);
    await tab.until(`location.href === "${server.url}" && !document.querySelector("#picture").hidden`);
    for (const name of ["clients", "sessions", "retained", "bridges", "subscriptions"]) {
      await tab.until(
        `document.querySelector("#tab-${name}").click(), document.querySelector("#panel-${name} tbody tr") !== null`,
      );
    }
    await tab.value(`document.querySelector("#panel-subscriptions tbody button").click()`);
    await tab.until(`document.querySelectorAll("#trace-rows tr").length > 30`);
    const strange = `document.querySelectorAll("img, iframe, object, body script, [onerror]").length`;
    assert.equal(await tab.value(strange), 0);
    assert.equal(await tab.value(`document.documentElement.scrollWidth`), 390);
    assert.deepEqual(
      tab.events.filter(([method]) => /javascriptDialogOpening|exceptionThrown/.test(method)),
      [],
    );
  } finally {
    server.close();
  }
});

test("user interactions", async t => {
  const server = await serve("healthy");
  t.after(() => server.close());
  await tab.resize(1400, 1000);
  const cluster = () =>
    tab.events.filter(
      ([method, event]) => method === "Network.requestWillBeSent" && event.request.url.includes("/api/"),
    ).length;
  await tab.go(server.url);
  await tab.until(`location.href === "${server.url}" && document.querySelectorAll("#panel-clients tbody tr").length === 50`);

  await t.test("clients are above the fold on a laptop and on a phone", async () => {
    for (const [width, height] of [[390, 700], [1366, 650]]) {
      await tab.resize(width, height);
      const row = `document.querySelector("#panel-clients tbody tr:nth-child(5)")`;
      assert.ok((await tab.value(`${row}.getBoundingClientRect().bottom`)) < height, `${width} pixels wide`);
    }
    await tab.resize(1400, 1000);
  });

  await t.test("charts start with the last hour, and have a time axis", async () => {
    await tab.until(`document.querySelector("#when").textContent === "the last 60 minutes"`);
    await tab.value(`document.querySelector("#spans button").click()`);
    assert.equal(await tab.value(`document.querySelector("#when").textContent`), "the last 5 minutes");
    await tab.until(`document.querySelectorAll("figure.wide .time").length >= 3`);
    assert.match(await tab.value(`document.querySelector("figure.wide .time").textContent`), /^\d\d:\d\d(:\d0)?$/);
  });

  await t.test("a full CPU bar is one core", async () => {
    const [text, width] = await tab.until(`(() => {
      const cell = document.querySelector("#load tbody tr").cells[4];
      return cell.textContent.includes("%") && [cell.textContent, cell.querySelector(".part").style.width];
    })()`);
    assert.ok(Math.abs(parseFloat(text) - parseFloat(width)) <= 0.5, `${text} has a bar of ${width}`);
  });

  await t.test("a column sorts clients", async () => {
    await tab.value(
      `[...document.querySelectorAll("#panel-clients th button")].find(button => button.textContent === "Sent").click()`,
    );
    await tab.until(`document.querySelector("#panel-clients [aria-sort]").textContent === "Sent"`);
    const sent = await tab.value(
      `[...document.querySelectorAll("#panel-clients td:nth-child(8)")].map(cell => Number(cell.textContent.replaceAll(",", "")))`,
    );
    assert.deepEqual(
      sent,
      sent.toSorted((a, b) => b - a),
    );
  });

  await t.test("arrow keys switch tabs", async () => {
    await tab.value(`document.querySelector("#tab-clients").focus()`);
    await tab.press("ArrowRight");
    await tab.until(`document.querySelectorAll("#panel-sessions tbody tr").length === 50`);
    await tab.press("ArrowLeft");
    assert.equal(await tab.value(`document.activeElement.id`), "tab-clients");
  });

  await t.test("a trace can be started, paused, stopped and cleared", async () => {
    await tab.value(`document.querySelector("#tab-subscriptions").click()`);
    await tab.until(`document.querySelector("#panel-subscriptions tbody button").click(), true`);
    await tab.until(`document.querySelectorAll("#trace-rows tr").length > 5`);
    await tab.value(`document.querySelector("#trace-pause").click()`);
    const rows = await tab.value(`document.querySelectorAll("#trace-rows tr").length`);
    await tab.until(`/^Paused; [1-9]/.test(document.querySelector("#trace-note").textContent)`);
    assert.equal(await tab.value(`document.querySelectorAll("#trace-rows tr").length`), rows);
    await tab.value(
      `document.querySelector("#trace-stop").click(), document.querySelector("#trace-clear").click()`,
    );
    assert.equal(await tab.value(`document.querySelectorAll("#trace-rows tr").length`), 0);
    await tab.until(`document.querySelector("#trace-stop").disabled`);
  });

  await t.test("a hidden page sends no requests", async () => {
    const hide = hidden =>
      tab.value(
        `Object.defineProperty(document, "hidden", { value: ${hidden}, configurable: true }), document.dispatchEvent(new Event("visibilitychange")), 0`,
      );
    await hide(true);
    // A poll that is in flight may still send its remaining requests.
    let before;
    for (let attempt = 0; before !== cluster(); attempt++) {
      assert.ok(attempt < 10, "the hidden page keeps polling");
      before = cluster();
      await pause(2000);
    }
    const facts = await tab.value(`document.querySelector("#facts").textContent`);
    await hide(false);
    await tab.until(`document.querySelector("#facts").textContent !== ${JSON.stringify(facts)}`);
  });

  await t.test("the page reports that its node failed, and keeps the last data", async () => {
    server.close();
    await tab.until(
      `/Node 1, which serves this page, is not responding/.test(document.querySelector("#headline").textContent)`,
    );
    assert.ok((await tab.value(`document.querySelectorAll("#ring .shard").length`)) > 0);
    const back = await serve("healthy", Number(new URL(server.url).port));
    await tab
      .until(`document.querySelector("#headline").textContent === "All 3 nodes are up"`)
      .finally(() => back.close());
  });
});

const pause = ms => new Promise(done => setTimeout(done, ms));
