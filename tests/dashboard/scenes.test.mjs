// Usage: node scenes.test.mjs. Tests the dashboard in each scene, and its interactions.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { open } from "./browser.mjs";
import { check, checkIsolation } from "./check.mjs";
import { PROBLEMS } from "./lab.mjs";
import { serve } from "./mock.mjs";
import { Page } from "./page.mjs";
import { HOSTILE } from "./scenes.mjs";

// Starting a browser takes seconds, so all tests share one.
const tab = await open();
after(() => tab.close());
const page = new Page(tab);
const textOf = selector => tab.value(`document.querySelector("${selector}").innerText`);
const countOf = selector => tab.value(`document.querySelectorAll("${selector}").length`);
/** Calls an exported function of one of the page's modules. `call` is an expression of `module`. */
const inModule = (name, call) => tab.value(`import("/page/${name}.js").then(module => ${call})`);

/** Opens the start page of a scene on a laptop, until the end of the test `t`. */
async function visit(t, name) {
  const server = await serve(name);
  t.after(() => server.close());
  await tab.resize(1366, 650);
  await tab.go(server.url);
  await tab.until(`location.href === "${server.url}" && !document.querySelector("#picture").hidden`);
  tab.events.length = 0;
  return server;
}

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
    ["flooding", "body", /Node 3 is down/, /shard|quorum|Tolerates/i],
    ["single", "body", /The node is up/, /shard|quorum|Tolerates/i],
  ]) {
    const server = await serve(name);
    try {
      await tab.go(server.url);
      await tab.until(`location.href === "${server.url}" && !document.querySelector("#picture").hidden`);
      await page.click(selector.startsWith("#shards") ? "Shards" : "Nodes");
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
    for (const name of ["devices", "topics", "events", "clients", "sessions", "retained", "bridges", "subscriptions"]) {
      await tab.until(
        `document.querySelector("#tab-${name}").click(), document.querySelector("#panel-${name} tbody tr") !== null`,
      );
      assert.equal(await tab.value(`document.documentElement.scrollWidth`), 390, name);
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

test("the start page names the cause for each broken device", async t => {
  const { url } = await visit(t, "healthy");
  await page.shows("5 problems", ...Object.values(PROBLEMS));
  await page.lists("freezer-000", /80 identifiers · user sensors · 192.0.2.0:50000 · last incident 3 min ago/);
  await page.click("All");
  await page.shows("1,000 devices");
  await page.click("freezer-000");
  await page.shows(PROBLEMS.refused, "Last refusal", "Not connected");
  checkIsolation(tab, url);
});

test("the header counts device problems, leads to them, and is green only without them", async t => {
  const { scene } = await visit(t, "healthy");
  const colour = () => tab.value(`getComputedStyle(document.querySelector("header")).borderTopColor`);
  await page.shows("5 problems");
  await page.search("freezer-005");
  await page.doesNotList("door-001");
  await page.click("Nodes");
  await page.click("5 device problems");
  await page.shows("5 problems");
  assert.equal(await colour(), "rgb(201, 106, 0)");
  for (const device of scene.lab.devices) device.problem = null;
  await page.shows("No device problems", "No device has a problem.", "2 users with no known login");
  assert.equal(await colour(), "rgb(35, 121, 90)");
});

test("on a phone, the first device starts in the top 30 % of the screen", async t => {
  await visit(t, "healthy");
  await tab.resize(390, 844);
  await page.shows("5 problems");
  const top = await tab.value(`document.querySelector(".devices tbody tr").getBoundingClientRect().top + scrollY`);
  assert.ok(top < 844 * 0.3, `it starts at ${top} pixels`);
});

test("the topic tree", async t => {
  const { url, scene } = await visit(t, "healthy");
  await page.click("Topics");

  await t.test("starts with values, and leaves a long branch closed", async () => {
    await page.lists("freezer", /\d\.\d\d/);
    await page.lists("legacy");
    assert.ok((await countOf(".tree tr")) < 40);
  });

  await t.test("holds one page of 100,000 siblings", async () => {
    await page.click("lab");
    await page.doesNotList("room1");
    await page.click("tags");
    await page.lists("100000");
    await page.click("Next");
    await page.shows("100100", "101 to 200");
    assert.ok((await countOf(".tree tr")) < 110);
    await page.click("tags");
    await page.doesNotList("100100");
  });

  await t.test("closes and opens an empty level", async () => {
    await page.click('""');
    await page.doesNotList("legacy");
    await page.click('""');
    await page.lists("legacy");
  });

  await t.test("plots the chosen field of a search result, with its earlier samples", async () => {
    const topic = "lab/room1/freezer";
    scene.lab.payloads.set(topic, '{"rssi":-60,"air":{"celsius":-80.5}}');
    await page.search("room1/free");
    await page.click(topic);
    await page.shows("min -60 · max -60");
    scene.lab.payloads.set(topic, '{"rssi":-61,"air":{"celsius":-79}}');
    await page.shows("min -61 · max -60");
    await page.fill({ field: "air.celsius" });
    await page.shows("min -80.5 · max -79");
    await tab.until(`(canvas => canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height).data)(document.querySelector(".plot canvas"))
      .some((red, i, pixels) => i % 4 === 0 && pixels[i + 2] - red > 100)`, "the plot has a blue line");
    assert.equal(await tab.value("document.activeElement.textContent"), topic, "a refresh keeps the focus");
  });

  await t.test("keeps sampling a pinned topic beside the selected topic", async () => {
    const titles = () => tab.value(`[...document.querySelectorAll("#topic h2")].map(title => title.textContent)`);
    await page.click("Pin");
    await page.search("room2/");
    await page.click("lab/room2/door");
    await page.click("lab/room2/scale");
    assert.deepEqual(await titles(), ["lab/room2/scale", "lab/room1/freezer"]);
    scene.lab.payloads.set("lab/room1/freezer", '{"air":{"celsius":-70}}');
    await page.shows("min -80.5 · max -70");
    await page.click("Close");
    assert.deepEqual(await titles(), ["lab/room1/freezer"]);
  });

  await t.test("shows and plots the measured value of a payload that begins with identifiers", async () => {
    scene.lab.payloads.set("lab/room2/scale", '{"boot":70091588971726,"seq":7,"measuredMs":1799000000000,"grams":21.5}');
    scene.lab.samples.set("lab/room2/scale", [{ field: "grams", number: 21.5 }, { field: "seq", number: 7, is_metadata: true }]);
    await page.shows("grams 21.5");
    await page.click("lab/room2/scale");
    await page.shows("min 21.5 · max 21.5");
  });

  await t.test("opens the same plots from the page's address", async () => {
    const plots = () => tab.value(`[...document.querySelectorAll("#topic section")].map(it => [it.querySelector("h2").textContent, it.querySelector("select").value])`);
    await page.fill({ field: "seq" });
    await tab.value(`document.querySelector("#topic select").dispatchEvent(new Event("change", { bubbles: true }))`);
    const expected = [["lab/room2/scale", "seq"], ["lab/room1/freezer", "air.celsius"]];
    assert.deepEqual(await plots(), expected);
    const address = await tab.value("location.href");
    await tab.go("about:blank");
    await tab.go(address);
    await page.shows("min 7 · max 7");
    await page.shows("min -70 · max -70");
    assert.deepEqual(await plots(), expected);
    await page.click("Close");
  });

  await t.test("keeps text as text and numbers as numbers in a CSV file", async () => {
    for (const [cell, expected] of [
      ...["=1+1", "+1", "-1", "@A1", "＝1", "007", "1/2", "Mar-1", "TRUE", "'a"].map(text => [text, `'${text}`]),
      [" =1", `"' =1"`],
      ['a,"b"', '"a,""b"""'],
      ["a;=1\n@b", `"a;'=1\n'@b"`],
      ["lab/1/door", "lab/1/door"],
      [-80.5, "-80.5"],
      [null, ""],
    ])
      assert.equal(await inModule("csv", `module.csvCell(${JSON.stringify(cell)})`), expected);
  });

  await t.test("plots numbers on the scale of the first, and counts the others", async () => {
    const topic = "lab/room2/humidity";
    const report = (number, unit, base_unit, exponent) => scene.lab.samples.set(topic, [{ number, unit, base_unit, exponent }]);
    await page.search(topic);
    report(950, "mV", "V", -3);
    await page.click(topic);
    await page.shows("min 950 mV · max 950 mV");
    report(1.05, "V", "V", 0);
    await page.shows("min 950 mV · max 1050 mV");
    report(2, "A", "A", 0);
    await page.shows("without a number in mV", "min 950 mV · max 1050 mV");
  });

  await t.test("plots states, and the keyboard skips from a topic to its plot", async () => {
    const topic = "lab/room2/door";
    scene.lab.samples.set(topic, [{ state: "open", pair: ["closed", "open"] }]);
    await page.search(topic);
    await page.click(topic);
    await tab.until(`document.querySelector("#topic .plot:has(.states) b").textContent === "open"`);
    for (const key of ["Tab", "Enter"]) await tab.press(key);
    assert.equal(await tab.value("document.activeElement.className"), "time-plot states");
  });

  await t.test("breaks a live line at a silence, and keeps every value of a batch", async () => {
    const values = [0, 1, 2, 3, 93, 94].map(second => {
      const time_ms = 1e12 + 1000 * second;
      const samples = [1, 9.5].map(number => ({ time_ms, field: "", number, unit: "", base_unit: "", exponent: 0, pair: [] }));
      return { time_ms, age_s: 0, bytes: 7, text: "[1,9.5]", samples };
    });
    const call = `import("/page/plot/line.js").then(({ lineOf }) => {
      const samples = new module.Samples("topic", () => "");
      for (const value of ${JSON.stringify(values)}) samples.add(value);
      return lineOf(samples.plot(""), 0).segments.map(segment => segment.map(point => point.max));
    })`;
    assert.deepEqual(await inModule("topics/samples", call), [[9.5, 9.5, 9.5, 9.5], [9.5, 9.5]]);
  });
  checkIsolation(tab, url);
});

test("silence alerts are folded, and an outage has one duration", async t => {
  await visit(t, "silent-topics");
  await page.click("Nodes");
  const text = await textOf("body");
  assert.match(text, /40 topics are silent[^]*node 2 is unreachable/);
  const [inAlert, ...others] = text.match(/for \d+ \w+/g);
  assert.deepEqual(others, [inAlert]);
  await tab.value(`document.querySelector("#alerts .topic_silent summary").click()`);
  await page.shows("lab/room39/freezer");
});

test("no banner pushes an alert about a topic out of view", async t => {
  const { scene } = await visit(t, "healthy");
  const alertsOf = (alert, length, text) => Array.from({ length }, (_, i) => ({ alert, about: `${i}`, text: `${alert} ${i} ${text}` }));
  const kinds = ["value_out_of_range", "value_unreadable", "topic_silent"];
  const locked = alertsOf("queue_locked", 10, "has a long text ".repeat(15)).map(alert => ({ ...alert, since_ms: scene.now + 1 }));
  for (const length of [2, 500]) {
    scene.moreAlerts = [...locked, ...kinds.flatMap(kind => alertsOf(kind, length, "on lab/room1/freezer since yesterday"))];
    await page.shows(length === 2 ? "topic_silent 1" : "500 values are out of range");
    for (const [width, height] of [[1366, 650], [390, 660]]) {
      await tab.resize(width, height);
      const visible = await tab.value(`[...document.querySelectorAll("#alerts :is(li, details)")].filter(banner => {
        const { left, bottom } = banner.getBoundingClientRect();
        return banner.contains(document.elementFromPoint(left + 20, bottom - 3));
      }).map(banner => banner.className).filter(kind => kind !== "queue_locked")`);
      assert.deepEqual(visible, kinds.flatMap(kind => (length === 2 ? [kind, kind] : [kind])), `${length} at ${width}`);
    }
  }
});

test("outage banners agree with the header", async t => {
  const stale = [
    { alert: "node_down", about: "node 1", text: "node 1 is unreachable" },
    { alert: "no_quorum", about: "a", text: "9 of 16 shards have no quorum" },
    { alert: "no_quorum", about: "b", text: "16 of 16 shards have no leader" },
    { alert: "no_quorum", about: "c", text: "3 of 16 shards have no quorum" },
  ];
  for (const [name, expected] of Object.entries({
    healthy: [],
    electing: ["node 2 is unreachable"],
    "no-quorum": ["16 of 16 shards have no quorum", "node 2 is unreachable", "node 3 is unreachable"],
  })) {
    const { scene } = await visit(t, name);
    scene.moreAlerts = [...stale, { alert: "topic_silent", text: "the latest response" }];
    await page.shows("the latest response");
    assert.deepEqual(await tab.value(`[...document.querySelectorAll("#alerts .cluster bdi")].map(text => text.textContent).sort()`), expected);
  }
});

test("the nodes' alerts for one cause are one banner with their total", async t => {
  const { scene } = await visit(t, "healthy");
  const dropped = (about, number) => ({ alert: "messages_dropped", about, text: `dropped, ${number} in the last minute, most recently for client "7"` });
  scene.moreAlerts = [dropped("node 3, session_ended", 1500), dropped("node 1, session_ended", 3500), dropped("node 1", 9)];
  await page.shows('5000 in the last minute, most recently for client "7"', "on nodes 1 and 3", " 9 in the last minute");
  assert.equal(await countOf("#alerts li"), 2);
});

test("the times in an alert are in the browser's time zone, unless they are quoted", async t => {
  await tab.tell("Emulation.setTimezoneOverride", { timezoneId: "Asia/Kolkata" });
  t.after(() => tab.tell("Emulation.setTimezoneOverride", { timezoneId: "" }));
  const { scene } = await visit(t, "healthy");
  const [year, topic] = [new Date().getFullYear(), '"a\\"/2020-01-08T13:00:00Z"'];
  scene.moreAlerts = [{ alert: "topic_silent", text: `${topic} at ${year}-06-08T20:00:00.250Z and 2020-01-08T13:00:00Z` }];
  await page.shows(`${topic} at 9 Jun, 01:30:00 and 8 Jan 2020, 18:30:00`);
});

test("a phone shows the failure tolerance", async t => {
  for (const [name, text] of [["healthy", "Tolerates 1 node failure"], ["single", "has no failover"]]) {
    await visit(t, name);
    await tab.resize(390, 660);
    await page.shows(text);
  }
});

test("names that differ only in invisible characters look different", async t => {
  await visit(t, "healthy");
  const names = JSON.stringify(["a b", "a ", " a", "a\u00a0", "a\u200b"]);
  const shown = await inModule("dom", `${names}.map(name => module.untrusted(name).textContent)`);
  assert.deepEqual(shown, ["a b", '"a "', '" a"', '"a\u00a0"', "a\\u200b"]);
});

test("user interactions", async t => {
  const server = await serve("healthy");
  t.after(() => server.close());
  await tab.resize(1400, 1000);
  const cluster = () =>
    tab.events.filter(
      ([method, event]) => method === "Network.requestWillBeSent" && event.request.url.includes("/api/"),
    ).length;
  await tab.go(`${server.url}#clients`);
  await tab.until(`location.href === "${server.url}#clients" && document.querySelectorAll("#panel-clients tbody tr").length === 50`);

  await t.test("clients are above the fold on a laptop and on a phone", async () => {
    for (const [width, height, rows] of [[390, 700, 8], [1366, 650, 16]]) {
      await tab.resize(width, height);
      const row = `document.querySelector("#panel-clients tbody tr:nth-child(${rows})")`;
      assert.ok((await tab.value(`${row}.getBoundingClientRect().bottom`)) < height, `${width} pixels wide`);
      assert.ok((await tab.value(`${row}.getBoundingClientRect().right`)) <= width, "the counters are in view");
    }
    await tab.resize(1400, 1000);
  });

  await t.test("every list has a search", async () => {
    const without = `[...document.querySelectorAll("[role=tabpanel]:not(:has([type=search]))")].map(panel => panel.id)`;
    assert.deepEqual(await tab.value(without), ["panel-nodes"]);
    await page.click("Shards");
    await page.search("node 2");
    await tab.until(`document.querySelectorAll("#shards tbody tr:not([hidden])").length === 5`);
  });

  await t.test("a refusal is a problem, with its client and cause first", async () => {
    await page.click("Events");
    await page.click("Problems");
    await page.search("PUMP");
    await tab.until(`!document.querySelector(".events").innerText.includes("limit reached")`);
    assert.match(await textOf(".events tbody tr"), /^[\d:]+\s+refused\s+pump why="x"\s+wrong password/);
  });

  await t.test("a retained message has an age", async () => {
    await page.click("Retained");
    await page.lists("2 h ago");
  });

  await tab.value(`import("/page/vendor/uplot/uPlot.esm.js").then(it => void (window.plots = it.default.sync("charts").plots))`);

  await t.test("charts start with the last hour, and have a time axis", async () => {
    await page.click("Nodes");
    await tab.until(`document.querySelector("#when").textContent === "the last 60 minutes"`);
    await page.lists("not_authorized", /Denied\.80\d\d:/);
    await page.click("5 min");
    await page.doesNotList("not_authorized");
    assert.equal(await tab.value(`document.querySelector("#when").textContent`), "the last 5 minutes");
    await tab.until(`plots[0].scales.x.max - plots[0].scales.x.min <= 300000`);
    const labels = await tab.value(`plots[0].axes[0]._values`);
    assert.ok(labels.length >= 3, labels.join());
    assert.match(labels[0], /^\d\d:\d\d(:\d[05])?$/);
  });

  await t.test("new samples of a chart have the interval of the earlier samples", async () => {
    const end = "plots[0].data[0].at(-1)";
    const times = await tab.until(`${end} !== ${await tab.value(end)} && plots[0].data[0]`);
    const steps = times.slice(1).map((time, i) => time - times[i]);
    assert.ok(steps.length > 10 && Math.max(...steps) - Math.min(...steps) < 400, steps.join());
  });

  await t.test("a full CPU bar is one core", async () => {
    const [text, width] = await tab.until(`(() => {
      const cell = document.querySelector("#load tbody tr").cells[4];
      return cell.textContent.includes("%") && [cell.textContent, cell.querySelector(".part").style.width];
    })()`);
    assert.ok(Math.abs(parseFloat(text) - parseFloat(width)) <= 0.5, `${text} has a bar of ${width}`);
  });

  await t.test("a column sorts clients", async () => {
    await page.click("Clients");
    await tab.value(
      `[...document.querySelectorAll("#panel-clients th button")].find(button => button.textContent === "Delivered").click()`,
    );
    await tab.until(`document.querySelector("#panel-clients [aria-sort]").textContent === "Delivered"`);
    const sent = await tab.value(
      `[...document.querySelectorAll("#panel-clients td[data-label=Delivered]")].map(cell => Number(cell.textContent.replaceAll(",", "")))`,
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
    assert.match(await textOf("#trace-rows .failed"), /PUBLISH[^]*denied: no rule matches/);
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

  await t.test("a link to another node uses a listener that the browser can reach", async () => {
    for (const [here, address, dashboards, expected] of [
      ["http://localhost:2083", "127.0.0.1:7", ["http://127.0.0.1:2084/"], "http://127.0.0.1:2084/"],
      ["http://localhost:2083", "b.example:7", ["http://127.0.0.1:2084/"], undefined],
      ["http://a.example", "[2001:db8::2]:7", ["http://0.0.0.0:81/", "https://[::]:82/"], "https://[2001:db8::2]:82/"],
      ["http://a.example:81", "b.example:7", undefined, "http://b.example:81/"],
      ["http://a.example:81", "b.example:7", [], undefined],
    ]) {
      const call = `module.dashboardUrl(${JSON.stringify({ address, dashboards })}, new URL("${here}"))`;
      assert.equal(await inModule("members", call), expected);
    }
  });

  await t.test("the page reports that its node failed, offers the others, and keeps the last data", async () => {
    server.close();
    await tab.until(
      `/Node 1, which serves this page, is not responding/.test(document.querySelector("#headline").textContent)`,
    );
    const links = await tab.value(`[...document.querySelectorAll("#rest a")].map(link => link.href)`);
    assert.deepEqual(links, ["https://192.0.2.2:9883/#trace", "https://192.0.2.3:9883/#trace"]);
    await page.click("Shards");
    assert.ok((await tab.value(`document.querySelectorAll("#ring .shard").length`)) > 0);
    const back = await serve("healthy", Number(new URL(server.url).port));
    await tab
      .until(`document.querySelector("#headline").textContent === "All 3 nodes are up"`)
      .finally(() => back.close());
  });
});

const pause = ms => new Promise(done => setTimeout(done, ms));
