// Usage: node history.test.mjs. Tests the History view with a mock archive. actions.mjs tests its logins.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { daysAgo, FREEZER, HEATER, MARKUP, NEW, PRESSURE, ROOM, SPIKE, VACUUM } from "./archive.mjs";
import { open } from "./browser.mjs";
import { checkIsolation } from "./check.mjs";
import { serve } from "./mock.mjs";
import { Page } from "./page.mjs";

const json = JSON.stringify;
const tab = await open();
after(() => tab.close());
const page = new Page(tab);

/**
 * Opens a link to the history on a laptop, until the end of the test `t`.
 * @param {import("node:test").TestContext} t
 * @param {string[]} topics
 * @param {string} range
 */
async function visit(t, topics, range) {
  const { url, scene, close } = await serve("healthy");
  t.after(close);
  await tab.resize(1366, 768);
  await tab.go(`${url}#history?${new URLSearchParams([...topics.map(topic => ["topic", topic]), ["range", range]])}`);
  await tab.until(`location.href.startsWith("${url}") && document.querySelector(".picker li")`);
  await loaded();
  tab.events.length = 0;
  t.after(() => checkIsolation(tab, url));
  /** @type {import("./archive.mjs").Archive} */
  const archive = scene.archive;
  return { url, scene, archive };
}

const loaded = () => tab.until(`!document.querySelector(".series[aria-busy=true]")`, "the plots have loaded");
const link = async () => new URLSearchParams(await tab.value(`location.hash.slice("#history".length)`));
const times = async () => (await link().then(it => [it.get("since"), it.get("until")])).map(it => Date.parse(it ?? ""));
/** @param {string} selector */
const countOf = selector => tab.value(`document.querySelectorAll(${json(selector)}).length`);

/**
 * The position of a time in the window, on a plot of the last year.
 * @param {number} time_ms
 */
async function positionOf(time_ms) {
  const { x, y, width } = await tab.value(`document.querySelector(".series .u-over").getBoundingClientRect().toJSON()`);
  return { x: x + (width * (time_ms - daysAgo(365))) / (daysAgo(0) - daysAgo(365)), y: y + 20 };
}

/**
 * The parts of the first plot's height that are blue and orange, within two pixels of a time.
 * @param {number} time_ms
 * @returns {Promise<{ line: number, shade: number }>}
 */
async function inkAt(time_ms) {
  const { x } = await positionOf(time_ms);
  return tab.value(`(() => {
    const canvas = document.querySelector(".series canvas"), height = document.querySelector(".series .u-over").clientHeight;
    const { data } = canvas.getContext("2d").getImageData(${x} - canvas.getBoundingClientRect().x - 2, 0, 5, height + 10);
    const line = new Set(), shade = new Set();
    for (let i = 0; i < data.length; i += 4)
      if (data[i + 3] > 40 && Math.abs(data[i] - data[i + 2]) > 120) (data[i] < data[i + 2] ? line : shade).add(Math.floor(i / 20));
    return { line: line.size / height, shade: shade.size / height };
  })()`);
}

/**
 * The lowest and highest blue pixel of the first plot within two pixels of a time, in tenths of its height.
 * @param {number} time_ms
 * @returns {Promise<number[]>}
 */
async function heightsAt(time_ms) {
  const { x } = await positionOf(time_ms);
  return tab.value(`(() => {
    const canvas = document.querySelector(".series canvas"), outer = canvas.getBoundingClientRect();
    const { top, height } = document.querySelector(".series .u-over").getBoundingClientRect();
    const { data } = canvas.getContext("2d").getImageData(${x} - outer.x - 2, top - outer.top - 2, 5, height + 4);
    const heights = [];
    for (let i = 0; i < data.length; i += 4)
      if (data[i + 3] > 120 && data[i + 2] - data[i] > 100) heights.push(1 - (Math.floor(i / 20) - 2) / height);
    return heights.length ? [heights.at(-1), heights[0]].map(it => Math.abs(Math.round(10 * it))) : [];
  })()`);
}

/**
 * The line of single readings at `times`, which alternate between 0 and 1.
 * @param {number[]} times
 * @param {object} [rest] further members of the plot
 * @returns {Promise<{ segments: number[][], unarchived: number[][] }>} the start and the end of each
 */
async function lineOf(times, rest) {
  const points = times.map((time_ms, i) => ({
    ...Object.fromEntries(["first", "last", "min", "max", "mean"].map(name => [name, i % 2])),
    ...{ time_ms, last_ms: time_ms, count: 1 },
  }));
  const plot = { since_ms: 0, until_ms: 1000, step_ms: 1, states: [], gaps: [], unarchived: [], points, ...rest };
  return tab.value(`import("/page/plot/line.js").then(it => it.lineOf(${json(plot)}, 0)).then(line => ({
    segments: line.segments.map(it => [it[0].time_ms, it.at(-1).time_ms]),
    unarchived: line.unarchived.map(it => [it.from_ms, it.to_ms]),
  }))`);
}

const dates = () => tab.value(`[...document.querySelectorAll(".dates input")].map(input => input.value)`);

/** @param {() => boolean} condition */
async function eventually(condition) {
  for (const end = Date.now() + 60000; !condition(); await sleep(20)) assert.ok(Date.now() < end, `${condition}`);
}

test("a year shows the measured value with its one spike, and shades a gap with its cause", async t => {
  await visit(t, [FREEZER], "year");
  await page.shows("min -80 · max -41.5", "1 gap of the archive", "the archive had reached its disk budget");
  assert.equal((await link()).get("field"), "celsius");
  assert.ok((await inkAt(SPIKE.time_ms)).line > 0.8);
  assert.ok((await inkAt(daysAgo(160))).line < 0.05);
  const gap = await inkAt(daysAgo(95));
  assert.ok(gap.shade > 0.9 && gap.line === 0, json(gap));
});

test("no line crosses a silence", async t => {
  await visit(t, [ROOM, FREEZER], "year");
  assert.ok((await inkAt(daysAgo(230))).line > 0);
  assert.deepEqual(await inkAt(daysAgo(210)), { line: 0, shade: 0 });
  // In a shared plot, the other topic has readings during the silence.
  await tab.value(`document.querySelector("[name=overlay]").click()`);
  assert.ok((await inkAt(daysAgo(230))).line > 0);
  assert.equal((await inkAt(daysAgo(210))).line, 0);
  for (const [readings, segments] of [
    [[], []],
    [[0, 900], [[0, 0], [900, 900]]],
    [[0, 10, 20, 40, 50, 500, 510], [[0, 50], [500, 510]]],
    [[0, 10, 20, 30, 200, 400, 600, 610, 620], [[0, 30], [200, 200], [400, 400], [600, 620]]],
  ])
    assert.deepEqual((await lineOf(/** @type {number[]} */ (readings))).segments, segments);
});

test("a state holds through a silence, but not through a gap or an unarchived period", async t => {
  await visit(t, [HEATER], "year");
  await page.shows("last ON", "7 readings", "Not archived: 1 period");
  const expected = { 330: [], 275: [9, 9], 225: [1, 1], 200: [1, 9], 110: [9, 9], 80: [], 65: [1, 1], 40: [], 5: [9, 9] };
  for (const [days, heights] of Object.entries(expected))
    assert.deepEqual(await heightsAt(daysAgo(Number(days))), heights, `${days} days ago`);
  await page.click("Week");
  await page.shows("ON before this range");
});

test("only the parts of an unarchived period without imported readings are marked", async t => {
  await visit(t, [], "day");
  const unarchived = [{ from_ms: 0, to_ms: 800 }];
  assert.deepEqual(await lineOf([5, 15, 25, 500, 510], { unarchived }), {
    segments: [[5, 25], [500, 510]],
    unarchived: [[25, 500], [510, 800]],
  });
  assert.deepEqual(await lineOf([100, 110, 500, 900], { unarchived, states: ["OFF", "ON"] }), {
    segments: [[100, 500], [900, 1000]],
    unarchived: [[0, 100], [500, 800]],
  });
});

test("a logarithmic axis and its limits stay in the link, and hidden values are reported", async t => {
  await visit(t, [VACUUM], "year");
  await page.shows("last 0.001 mbar", "min 0 mbar · max 1000 mbar");
  assert.deepEqual(await heightsAt(daysAgo(120)), [0, 0]);
  await page.click("Axis");
  await tab.value(`document.querySelector("[name=log]").click()`);
  await page.shows("A logarithmic axis cannot show the values of 0 or less.");
  assert.deepEqual(await heightsAt(daysAgo(120)), [5, 5]);
  await page.fill({ max: "1" });
  await tab.press("Enter");
  await page.shows("Some values are outside the axis limits.");
  assert.equal(await tab.value("location.hash"), `#history?topic=${VACUUM}&field=&log=true&max=1&range=year`);
  await tab.value("document.body.replaceChildren(), location.reload()");
  await page.shows("Some values are outside the axis limits.");
  assert.deepEqual([await heightsAt(daysAgo(250)), await heightsAt(daysAgo(120))], [[], [10, 10]]);
  await page.fill({ min: "0" });
  await tab.press("Enter");
  await page.shows("The axis limits are ignored");
});

test("only lines with the same unit share a plot", async t => {
  await visit(t, [FREEZER, VACUUM, HEATER, ROOM], "month");
  await tab.value(`document.querySelector("[name=overlay]").click()`);
  assert.equal(await countOf(".series canvas"), 3);
});

test("a further topic and the arrival time reload all plots", async t => {
  const { archive } = await visit(t, [FREEZER], "all");
  const pending = () => [...archive.pending].map(query => [query.get("topic"), query.get("arrival_time")]).sort();
  archive.isStalled = true;
  await tab.value(`document.querySelectorAll(".picker li input")[1].click()`);
  await eventually(() => json(pending()) === json([[FREEZER, null], [ROOM, null]]));
  await tab.value(`document.querySelector("[name=arrival_time]").click()`);
  await eventually(() => json(pending()) === json([[FREEZER, "true"], [ROOM, "true"]]));
  archive.isStalled = false;
  await page.click("Week");
  assert.match((await page.download("Download CSV")).text, /arrival_time=true/);
});

test("a few minutes of readings fill the first plot, which two keys reach from its topic", async t => {
  await visit(t, [NEW], "");
  const [since, until] = (await dates()).map(Date.parse);
  assert.ok(until - since < 3600000);
  await tab.value(`document.querySelector(".picker :checked").focus()`);
  for (const key of ["Tab", "Enter"]) await tab.press(key);
  assert.equal(await tab.value("document.activeElement.className"), "time-plot");
});

test("days follow the calendar when summer time ends", async t => {
  await tab.tell("Emulation.setTimezoneOverride", { timezoneId: "Europe/Berlin" });
  t.after(() => tab.tell("Emulation.setTimezoneOverride", { timezoneId: "" }));
  await visit(t, [FREEZER], "today");
  await tab.value(`location.hash = "#history?topic=${FREEZER}&since=2020-10-25T23:00:00Z&until=2020-10-26T23:00:00Z"`);
  await page.shows("no reading of this topic in this range");
  for (const day of [25, 24]) {
    await page.click("Earlier");
    assert.deepEqual(await dates(), [`2020-10-${day}T00:00`, `2020-10-${day + 1}T00:00`]);
  }
});

test("the view shows the archive's state, and recovers and finds new topics by itself", async t => {
  const { archive } = await visit(t, [FREEZER], "day");
  await page.shows("1 filter · 12 MiB of 256 MiB · 1 of 2 copies complete · about 812 days left");
  await tab.value(`document.querySelector(".overview summary").click()`);
  await page.shows("lab/#", "400 days", "210,240", "no response");
  archive.refusal = { status: 503, error: "the node is starting" };
  await page.click("Week");
  await page.shows("The node is starting.");
  archive.refusal = null;
  archive.topics.push("lab/latest");
  await page.shows("min -80 · max -80", "lab/latest");
});

test("the plots follow a change of the colour scheme", async t => {
  await visit(t, [FREEZER], "year");
  for (const value of ["dark", "light"]) {
    await tab.value(`document.querySelector(".series canvas").id = "outdated"`);
    await tab.tell("Emulation.setEmulatedMedia", { features: [{ name: "prefers-color-scheme", value }] });
    await tab.until(`document.querySelector(".series canvas").id === ""`);
  }
});

test("a drag zooms in and refetches, and Back undoes it", async t => {
  await visit(t, [FREEZER], "year");
  for (const [type, days] of Object.entries({ mousePressed: 60, mouseMoved: 40, mouseReleased: 30 }))
    await tab.tell("Input.dispatchMouseEvent", { type, button: "left", clickCount: 1, ...(await positionOf(daysAgo(days))) });
  await tab.until(`location.hash.includes("since=")`);
  const [since, until] = await times();
  assert.ok(since > daysAgo(61) && since < daysAgo(59) && until > daysAgo(31) && until < daysAgo(29));
  await tab.value("document.activeElement.blur()");
  await page.shows("min -80 · max -80");
  await tab.value("history.back()");
  await page.shows("min -80 · max -41.5");
});

test("the keyboard sets dates, moves the range and reads values", async t => {
  await visit(t, [FREEZER], "day");
  await tab.value(`document.querySelectorAll(".dates input").forEach((input, i) => {
    input.value = "2020-01-0" + (3 + 4 * i) + "T00:00:30";
    input.focus();
  })`);
  await tab.press("Enter");
  await page.shows("no reading of this topic in this range");
  for (const label of ["Zoom in", "Earlier"]) await page.click(label);
  assert.deepEqual(await dates(), ["2020-01-02T00:00:30", "2020-01-04T00:00:30"]);
  await page.click("Hour");
  await loaded();
  await tab.value(`document.querySelector(".series .time-plot").focus()`);
  await tab.press("ArrowLeft");
  await tab.until(`/:00 · -80$/.test(document.querySelector(".series .summary").textContent)`);
});

test("several topics and fields have their own axes or share one, and a link restores them", async t => {
  await visit(t, [ROOM], "all");
  await page.search("retired");
  await tab.until(`document.querySelectorAll(".picker li").length === 1`);
  await tab.value(`document.querySelector(".picker li input").click()`);
  await page.shows("min 21 · max 21", "min 101300 · max 101300");
  await page.click("Add field");
  await page.shows("min 45 · max 45");
  await loaded();
  assert.equal(await countOf(".series canvas"), 3);
  await tab.value(`document.querySelector("[name=overlay]").click()`);
  await tab.value(`navigator.clipboard.writeText = async text => (window.copied = text)`);
  await page.click("Copy link");
  const copied = await tab.until("window.copied");
  const sources = `topic=${ROOM}&field=celsius&topic=${ROOM}&field=air.0&topic=${PRESSURE}&field=`;
  assert.match(copied, new RegExp(`/#history\\?${sources}&since=[^&]+Z&until=[^&]+Z&overlay=true$`));
  await tab.go("about:blank");
  await tab.go(copied);
  await page.shows("min 21 · max 21", "min 45 · max 45", "min 101300 · max 101300");
  assert.equal(await countOf(".series canvas"), 1);
  await page.click("Remove");
  assert.deepEqual((await link()).getAll("field"), ["air.0", ""]);
  tab.events.length = 0;
});

test("yesterday is one click away from a topic, with the field of its live plot", async t => {
  const { scene } = await visit(t, [], "day");
  scene.lab.children.get("lab/room2").push(ROOM);
  scene.lab.payloads.set(ROOM, '{"air":[44]}');
  await page.click("Topics");
  await page.search("climate");
  await page.click(ROOM);
  await page.shows("min 44 · max 44");
  await page.click("Yesterday");
  await page.shows("min 45 · max 45");
  assert.equal(await tab.value("location.hash"), `#history?topic=${ROOM}&field=air.0&range=yesterday`);
  assert.match(await tab.value(`document.querySelector("[name=until]").value`), /T00:00$/);
  await page.click("Nodes");
  await page.click("History");
  await page.shows("min 45 · max 45");
});

test("topics, fields and warnings stay text, and the view fits a phone", async t => {
  const { archive } = await visit(t, [MARKUP, FREEZER], "week");
  archive.warnings = [`a copy lacks ${MARKUP}`];
  await page.click("Month");
  await page.shows(`A copy lacks ${MARKUP}`, "max 10000000000000000000");
  assert.deepEqual((await link()).getAll("field"), [MARKUP, "celsius"]);
  await tab.resize(390, 844);
  await tab.until(`document.querySelector(".series canvas").clientWidth < 390`);
  assert.equal(await tab.value("document.documentElement.scrollWidth"), 390);
});

test("at most two plots load at once, and outdated requests are cancelled", async t => {
  const { archive } = await visit(t, [FREEZER, ROOM, PRESSURE, MARKUP], "day");
  archive.isStalled = true;
  for (const [label, since] of [["Week", "7d"], ["Month", "30d"]]) {
    await page.click(label);
    await eventually(() => json([...archive.pending].map(query => query.get("since"))) === json([since, since]));
  }
  await page.click("Nodes");
  await eventually(() => archive.pending.size === 0);
});

test("a refusal is shown and can be retried, and a cluster without an archive names the command", async t => {
  const { archive } = await visit(t, [FREEZER], "day");
  for (const status of [429, 500]) {
    archive.refusal = { status, error: `refused with ${status}` };
    await page.click("Week");
    await page.shows(`Refused with ${status}.`);
    assert.equal(await countOf(".series canvas"), 0);
    archive.refusal = null;
    await page.click("Try again");
    await page.shows("min -80 · max -80");
  }
  archive.refusal = { status: 404, error: "the cluster has no archive; start one with `quorate archive add FILTER`" };
  await page.click("Day");
  await page.shows("start one with quorate archive add FILTER");
});

test("a download across a gap says so", async t => {
  await visit(t, [FREEZER], "year");
  await page.download("Download CSV");
  await page.shows("The file can lack readings, because its period has 1 gap.");
});

test("a download that no copy can confirm is offered, and a double click does not cancel it", async t => {
  const { archive } = await visit(t, [FREEZER], "yesterday");
  archive.isConfirmed = false;
  await tab.value(`(button => [1, 2].forEach(detail => button.dispatchEvent(new MouseEvent("click", { detail }))))(
    [...document.querySelectorAll(".history button")].find(button => button.textContent === "Download CSV"))`);
  await page.shows("This copy may lack readings. No file was saved.");
  assert.match((await page.download("Download anyway")).text, /partial=true/);
  await page.shows("no copy could confirm that it is complete");
});

test("a download has the plotted topics and times, and an interrupted one saves no file", async t => {
  const { archive } = await visit(t, [FREEZER, MARKUP], "week");
  await page.click("Earlier");
  const { name, text } = await page.download("Download CSV");
  assert.equal(text[0], "\ufeff");
  const [query, shown] = [new URLSearchParams(text.slice(1)), await link()];
  assert.equal(name, "readings.csv");
  assert.deepEqual(query.getAll("filter"), [FREEZER, MARKUP]);
  for (const name of ["since", "until"]) assert.equal(query.get(name), shown.get(name));
  archive.interruptsDownloads = true;
  tab.events.length = 0;
  await page.click("Download CSV");
  await page.shows("The download was interrupted. No file was saved.");
  assert.ok(!json(tab.events).includes("downloadWillBegin"));
});
