// Usage: node actions.mjs PATH_TO_QUORATE. Tests each action of the dashboard in Chromium, against three
// real nodes. The browser uses node 1, and MQTT clients observe the effects at the other nodes.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { appendFile } from "node:fs/promises";
import { resolve } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { open } from "./browser.mjs";
import { checkIsolation } from "./check.mjs";
import { ADMIN_TOKEN, Cluster, DEVICE, eventually, LAB, MONITOR_TOKEN } from "./nodes.mjs";
import { Page } from "./page.mjs";

if (!process.argv[2]) throw new Error("missing argument: the path of the quorate executable");

/** A name that would create an element and run a script if it became markup. It is one topic level. */
const html = name => `${name}"'><img src=x onerror=alert(1)>&amp;`;
const PAYLOAD = "</td></pre><script>alert(2)</script><marquee>21.5 °C</marquee>";
const SILENT = html("stalled");
const PERSISTENT = { clean: false, properties: { sessionExpiryInterval: 3600 } };
const [GRANTED, BAD_PASSWORD, NOT_AUTHORIZED, BANNED] = [0x01, 0x86, 0x87, 0x8a];

const cluster = new Cluster();
let tab, page;
let served; // the node whose page is open

/** The tests run in this order. All but the first need the login of the first. */
const TESTS = {
  async "only the admin token enables actions"() {
    const client = await cluster.accepted(html("observed"));
    await page.shows("This node requires a token", "lab/admin-token");
    await page.fill({ token: "wrong" });
    await tab.press("Enter");
    await page.shows("The token is missing or wrong.");
    await page.fill({ token: MONITOR_TOKEN });
    await tab.press("Enter");
    await page.click("Clients");
    await page.lists(html("observed"));
    await page.shows("Read-only", "Log out");
    assert.doesNotMatch(await tab.value(`document.querySelector("#account").innerText`), /Log in/);
    assert.ok((await countOf("[data-admin]:disabled[title*='Log in']")) > 5);
    assert.equal(await countOf("[data-admin]:enabled"), 0);
    await page.click("Use admin token");
    await page.shows("admin-token", "quorate-dev");
    for (const token of [MONITOR_TOKEN, "wrong"]) {
      await page.fill({ token });
      await page.click("Log in");
      await page.shows("This is not the node's admin token.");
    }
    await page.submit("Log in", { token: ADMIN_TOKEN });
    assert.equal(await countOf("[data-admin]:disabled"), 0);
    assert.ok(!client.isClosed);
  },

  async "users: add, change the password, remove"() {
    const user = { username: html("alice"), password: html("first") };
    assert.equal(await cluster.refused("a", user), BAD_PASSWORD);
    await page.click("Users");
    await page.lists(LAB.username);
    assert.ok((await addUser(user)).includes(user.username));
    await page.lists(user.username);
    await page.search("ALICE");
    await page.doesNotList(LAB.username);
    await page.shows("1 user", user.username);
    await page.search("");
    await page.lists(user.username, /none known/);
    await page.lists(LAB.username);
    await page.click("1 user with no known login");
    await page.doesNotList(LAB.username);
    await page.lists(user.username);
    const first = await cluster.accepted("a", user);
    await page.click("All");
    await page.lists(user.username, /now|ago/);

    await page.click("Add user");
    await page.fill({ name: user.username, password: "other" });
    await page.click("Add user");
    await tab.until(`/exists/.test(document.querySelector("dialog [role=alert]").textContent)`);
    await page.shows("<img src=x onerror=alert(1)>");
    await page.escape();

    const changed = { ...user, password: html("second") };
    await page.click("Change password", user.username);
    await page.submit("Change password", { password: changed.password });
    await first.closes();
    assert.equal(await cluster.refused("a", user), BAD_PASSWORD);
    const second = await cluster.accepted("a", changed);

    await page.click("Remove", user.username);
    await page.shows(user.username, "sessions with 0 queued messages");
    await page.submit("Remove user");
    await second.closes();
    assert.equal(await cluster.refused("a", { ...changed, node: 3 }), BAD_PASSWORD);
    await page.doesNotList(user.username);
  },

  async "clients: show, and kick after a confirmation"() {
    const [id, filter] = [html("shown"), `${html("room")}/#`];
    const client = await cluster.accepted(id);
    assert.equal(await client.subscribe(filter), GRANTED);
    await page.click("Subscriptions");
    await page.lists(filter);
    await page.click("Clients");
    await page.click(id, id);
    await page.shows(id, filter, LAB.username);
    await page.click("Kick");
    assert.equal(await countOf("dialog[role=alertdialog][aria-labelledby][aria-describedby]:modal:focus-within"), 1);
    await page.click("Cancel");
    assert.ok(await client.publish("still/connected", ""));
    await page.click("Kick");
    await page.submit("Kick");
    await client.closes();
    await page.doesNotList(id);
  },

  async "subscriptions: name the connected and the offline subscribers of a filter"() {
    const [filter, clean, offline] = [`${html("named")}/+`, html("viewer"), html("archive")];
    assert.equal(await (await cluster.accepted("another")).subscribe("unrelated"), GRANTED);
    assert.equal(await (await cluster.accepted(clean, { node: 3 })).subscribe(filter), GRANTED);
    const durable = await cluster.accepted(offline, PERSISTENT);
    assert.equal(await durable.subscribe(filter), GRANTED);
    await durable.end();
    await eventually("the session is offline", async () => (await read("sessions?search=archive")).items[0].connected_to === null);
    await page.click("Subscriptions");
    await page.lists(filter, /\+2/);
    await page.click("Subscribers", filter);
    await page.shows("2 subscribers", clean, "node 3", offline, "offline");
  },

  async "clients: kick and ban by identifier, user and address, and lift each ban"() {
    const [id, user, from] = [html("target"), { username: html("bob"), password: "secret" }, "127.0.0.77"];
    await page.click("Users");
    await addUser(user);
    const bystander = await cluster.accepted("bystander");
    for (const [kind, value] of Object.entries({ client: id, user: user.username, address: from })) {
      const kicked = await cluster.accepted(id, { ...user, from });
      await page.click("Clients");
      await page.click("Kick clients");
      assert.match(await page.submit("Kick", { kind, value }), /\b1 client\b/);
      await kicked.closes();

      const banned = await cluster.accepted(id, { ...user, from });
      await page.click("Clients");
      await page.click(id, id);
      await page.click("Ban");
      assert.ok((await page.submit("Ban", { kind, reason: html("reason") })).includes(value));
      await banned.closes();
      assert.equal(await cluster.refused(id, { ...user, from, node: 3 }), BANNED);
      await page.click("Bans");
      await page.lists(html("reason"));
      await page.click("Lift", html("reason"));
      await page.shows(value);
      await page.submit("Lift ban");
      await page.doesNotList(html("reason"));
      await (await cluster.accepted(id, { ...user, from, node: 3 })).end();
    }
    assert.ok(await bystander.publish("still/connected", ""));
  },

  async "bans: a duration sets the end of the ban"() {
    const id = html("temporary");
    await page.click("Bans");
    await page.click("Add ban");
    const before = Date.now();
    await page.submit("Ban", { kind: "client", value: id, duration: "2", unit: "3600" });
    await page.lists(id);
    await assertSearchFindsOne("bans", "TEMPORARY");
    assert.equal(await cluster.refused(id), BANNED);
    const start = (await read("bans")).items.find(ban => ban.client === id).until_ms - 2 * 3600e3;
    assert.ok(Math.abs(start - before) < 600e3, `the ban ends two hours after ${start}`);
  },

  async "sessions: show the queue, and delete"() {
    const [id, topic] = [html("sleeper"), html("queue")];
    const sleeper = await cluster.accepted(id, PERSISTENT);
    assert.equal(await sleeper.subscribe(topic), GRANTED);
    await sleeper.end();
    assert.ok(await (await cluster.accepted("publisher")).publish(topic, PAYLOAD));
    await eventually("the session is offline with a queue", async () =>
      (await read("sessions")).items.some(session => session.connected_to === null && session.messages === 1),
    );
    await page.click("Sessions");
    await page.click(id, id);
    await page.shows(id, LAB.username, "Offline since", topic, PAYLOAD);
    assert.equal(await countOf("dialog td time"), 1, "the queued message has an age");
    await page.click("Delete");
    assert.match(await page.submit("Delete session"), /with 1 queued message/);
    await page.doesNotList(id);
    assert.equal((await cluster.accepted(id, PERSISTENT)).sessionPresent, false);
  },

  async "sessions: a group's queue is listed, and counted when its last member is deleted"() {
    const [id, group] = [html("worker"), "$share/store/jobs/#"];
    const worker = await cluster.accepted(id, PERSISTENT);
    assert.equal(await worker.subscribe(group), GRANTED);
    await worker.end();
    const readGroup = async () => (await read("sessions")).items.find(session => session.client === group);
    await eventually("the worker is offline", async () => (await readGroup())?.group.connected === 0);
    assert.ok(await (await cluster.accepted("publisher")).publish("jobs/1", PAYLOAD));
    await page.click("Subscriptions");
    await page.click("Subscribers", "jobs/#");
    await page.shows("1 subscriber", id, "store");
    await page.escape();
    await page.click("Sessions");
    await page.click(id, id);
    await page.shows(id, "Queues of its shared subscriptions", "0 of 1 member");
    await page.click("Delete");
    await page.shows(`1 queued message, including 1 of ${group}`);
    await page.submit("Delete session");
    await page.doesNotList(group);
  },

  async "sessions: a queue in all shards shows its oldest messages, and its deletion has one confirmation and one banner"() {
    const logger = await cluster.accepted("logger", PERSISTENT);
    assert.equal(await logger.subscribe("rooms/#"), GRANTED);
    await logger.end();
    const sensor = await cluster.accepted("publisher");
    const topics = Array.from({ length: 120 }, (_, i) => `rooms/${i}`);
    // Only the order of the first messages matters. Each shard gets more than the page shows.
    for (const topic of topics.slice(0, 20)) assert.ok(await sensor.publish(topic, "1"));
    assert.ok((await Promise.all(topics.slice(20).map(topic => sensor.publish(topic, "1")))).every(Boolean));
    await page.click("Sessions");
    await page.click("logger", "logger");
    await page.shows("The oldest 20 of 120 queued messages");
    const shown = await tab.value(`[...document.querySelectorAll("dialog [data-label=Topic]")].map(cell => cell.textContent)`);
    assert.deepEqual(shown, topics.slice(0, 20));
    await tab.value(`[1, 2].forEach(() => [...document.querySelectorAll("dialog button")].find(button => button.textContent === "Delete").click())`);
    await page.shows("Delete the session?");
    await read("session?id=logger"); // takes as long as the second click's request
    assert.equal(await countOf("dialog[role=alertdialog]"), 1);
    await page.submit("Delete session");
    // The message of an earlier test's session may also count.
    await tab.until(`/session ended.*, 12[01] in the last minute/.test(document.querySelector("#alerts").innerText)`);
    assert.equal((await tab.value(`document.querySelector("#alerts").innerText`)).match(/session ended/g).length, 1);
  },

  async "publish: text and binary payloads"() {
    const subscriber = await cluster.accepted("subscriber", { node: 3 });
    assert.equal(await subscriber.subscribe("sent/#"), GRANTED);
    await page.click("Retained");
    await page.click("Publish");
    await page.fill({ topic: "sent/#" });
    await page.click("Publish");
    await tab.until(`/topic|wildcard/.test(document.querySelector("dialog [role=alert]").textContent)`);
    const topic = `sent/${html("text")}`;
    assert.ok((await page.submit("Publish", { topic, payload: PAYLOAD, qos: "1", retain: true })).includes(topic));
    const { payload, qos } = await subscriber.receives(topic);
    assert.deepEqual([payload.toString(), qos], [PAYLOAD, 1]);
    await page.lists(PAYLOAD, /now|ago/);
    await page.click("Topics");
    await page.click("Publish");
    await page.submit("Publish", { topic: "sent/binary", payload: "AP8Q", encoding: "base64" });
    assert.deepEqual([...(await subscriber.receives("sent/binary")).payload], [0x00, 0xff, 0x10]);
  },

  async "retained: page, show, delete one, delete by filter"() {
    const publisher = await cluster.accepted(html("publisher"));
    const [first, kept] = [`a/${html("first")}`, "a/kept"];
    const many = Array.from({ length: 60 }, (_, i) => `a/${html("many")}/${100 + i}`);
    const accepted = await Promise.all([first, kept, ...many].map(topic => publisher.publish(topic, PAYLOAD, true)));
    assert.ok(accepted.every(Boolean));
    await page.click("Retained");
    await page.lists(first);
    await page.click("Next");
    await page.lists(many.at(-1));
    await page.doesNotList(first);
    await page.click("Previous");
    await page.click(first, first);
    await page.shows(first, PAYLOAD, html("publisher"));
    await page.click("Delete");
    await page.submit("Delete message");
    await page.click("Delete by filter");
    await page.fill({ filter: `a/${html("many")}/#` });
    await page.doubleClick("Delete messages");
    await page.shows("This deletes 60 retained messages");
    assert.match(await page.submit("Delete messages"), /\b60 retained messages/);
    await page.doesNotList(many[0]);

    // Retained messages precede a message that is published after the subscription.
    const subscriber = await cluster.accepted("subscriber", { node: 3 });
    assert.equal(await subscriber.subscribe("a/#"), GRANTED);
    await publisher.publish("a/end", "");
    await Promise.all([kept, "a/end"].map(topic => subscriber.receives(topic)));
    assert.deepEqual(subscriber.messages.map(message => message.topic).sort(), ["a/end", kept]);
  },

  async "trace: shows a client's packets"() {
    const client = await cluster.accepted(html("traced"));
    await page.click("Clients");
    await page.click(html("traced"), html("traced"));
    await page.click("Trace");
    await eventually("the trace shows a packet", async () => {
      await client.publish(html("trace"), PAYLOAD);
      return (await countOf("#trace-rows tr")) > 0;
    });
    await page.lists(html("trace"));
    await page.lists(PAYLOAD);
    await page.click("Stop");
  },

  async "rules: add, test, remove"() {
    const [topic, id] = [html("secret"), html("ruled")];
    const client = await cluster.accepted(id);
    await page.click("Rules");
    await page.click("Add rule");
    await page.fill({ access: "deny", filter: "test/#" });
    await page.click("Add rule");
    await page.shows("all access is denied, which locks", "again to confirm");
    await page.fill({ access: "allow", filter: "a/#/b" });
    await page.click("Add rule");
    await page.shows("“Topic filter” is invalid");
    await page.submit("Add rule", { filter: "#" });
    await page.click("Add rule");
    await page.submit("Add rule", { access: "deny", filter: topic, user: LAB.username, client: id, position: "1" });
    await page.lists(topic);
    await assertReadableOnPhone();
    await assertSearchFindsOne("acl", "ruled");
    await eventually("the publish is denied", async () => !(await client.publish(topic, "")));
    assert.equal(await client.subscribe(topic), NOT_AUTHORIZED);

    await page.click("Test access");
    await page.fill({ topic, user: LAB.username, client: id });
    await page.click("Test");
    await page.shows(`Publish is denied by rule 1: deny publish and subscribe on ${topic}`);
    await page.fill({ client: "other" });
    await page.click("Test");
    await page.shows("Subscribe is allowed by rule 2");
    await page.escape();

    await page.click("Remove", topic);
    await page.shows("Remove the rule?", topic, id);
    await page.submit("Remove rule");
    await eventually("the publish is allowed", () => client.publish(topic, ""));
  },

  async "devices: the start page names five causes, and the trace agrees"() {
    await page.click("Rules");
    await page.click("Add rule");
    await page.submit("Add rule", { access: "deny", filter: "forbidden", position: "1" });
    const [mistyped, denied, twin, oversized] = ["mistyped", "stray", "twin", "oversized"].map(html);
    const client = await cluster.accepted(denied);
    await eventually("the publish is denied", async () => !(await client.publish("forbidden", "")));
    await cluster.refused(mistyped, { password: "wrong" });
    for (const node of [2, 3, 2, 3, 2]) await cluster.accepted(twin, { node });
    // The fixed header of a PUBLISH of 256 MiB.
    (await cluster.accepted(oversized)).mqtt.stream.write(Buffer.from([0x30, 0xff, 0xff, 0xff, 0x7f]));

    await page.click("Devices");
    await page.click("Problems");
    await page.lists(mistyped, /login refused.*password/);
    await page.lists(denied, /denied.*forbidden/);
    await page.lists(twin, /duplicate ID/);
    await page.lists(oversized, /cut off.*packet/);
    await page.lists(SILENT, /silent/);
    await page.click(denied, denied);
    await page.shows("Last refusal", "forbidden", "Current connection");
    await page.click("Trace");
    await eventually("the trace shows the denial", async () => {
      await client.publish("forbidden", "");
      return (await countOf("#trace-rows .failed")) > 0;
    });
    await page.lists("forbidden", /PUBLISH.*denied/);
    await eventually("the trace shows a refused login", async () => {
      await cluster.refused(denied, { password: "wrong" });
      return tab.value(`document.querySelector("#trace-rows").textContent.includes("CONNACK")`);
    });
    await page.lists("CONNACK", /password/);
    await page.click("Stop");
  },

  async "devices: random identifiers are one problem, which can be forgotten"() {
    const options = { username: html("esp"), from: "127.0.0.79" };
    for (const suffix of ["3fa2", "9c0e", "b71d", "e45a"]) await cluster.refused(`ESP32Client-${suffix}`, options);
    await page.click("Devices");
    await page.click("Problems");
    await page.lists(options.username, /4 identifiers.*127.0.0.79.*last incident/);
    await tab.until(`parseInt(document.querySelector("#problems").textContent) === document.querySelector(".devices tbody").rows.length`);
    await page.click("ESP32Client-e45a");
    await page.click("Forget");
    assert.match(await page.submit("Forget device"), /\b4 device records/);
    await page.doesNotList(options.username);
  },

  async "a denied publish does not count as published, and explains the dropped messages"() {
    const client = await cluster.accepted("only-denied");
    assert.ok(!(await client.publish("forbidden", "")));
    await page.click("Clients");
    await page.search("only-denied");
    const cells = ["Attempts", "Published", "Denied"].map(name => `.clients [data-label=${name}]`);
    await tab.until(`[...document.querySelectorAll("${cells}")].map(cell => cell.textContent).join() === "1,0,1"`);
    await page.search("");
    await page.click("Nodes");
    await page.lists("not_authorized", /access rules/);
  },

  async "silence rules: add, find the alert in the history, change, forget a topic, remove"() {
    const [filter, topic] = [`${html("quiet")}/+`, `${html("quiet")}/1`];
    assert.ok(await (await cluster.accepted("quiet")).publish(topic, "1"));
    await page.click("Alerts");
    await page.click("Add silence rule");
    await page.fill({ filter: "a/#/b" });
    await page.click("Save rule");
    await page.shows("is invalid");
    await page.submit("Save rule", { filter, amount: "1", unit: "1", except: "+/status\n+/log\n" });
    await page.lists(filter, /status, .*log.*1 second/s);
    await page.lists("topic_silent", /fired.*quiet/);
    await assertReadableOnPhone();
    await page.click("Change", filter);
    await page.submit("Save rule", { amount: "90", unit: "60" });
    await page.lists(filter, /90 minutes/);
    assert.deepEqual((await read("silence/rules")).items.map(rule => [rule.filter, rule.after_s]), [[filter, 5400]]);
    assert.deepEqual((await read("silence/rules")).items[0].except, ["+/status", "+/log"]);
    await page.click("Forget topics");
    assert.equal(await page.submit("Forget topics", { filter: topic }), "Forgot 1 topic.");
    await page.click("Remove", filter);
    await page.submit("Remove rule");
    await page.shows("There are no silence rules");
    await page.lists("topic_silent", /resolved.*came at \d+ \w+, \d\d:/);
  },

  async "topics: open the tree, plot a JSON field, and list and download its samples"() {
    const [root, field] = [html("tree"), html("celsius")];
    const publish = async (node, value) =>
      (await cluster.accepted("sensor", { node })).publish(`${root}//freezer`, JSON.stringify({ id: 1, [field]: value }));
    assert.ok(await publish(2, -80.5));
    for (const label of ["Topics", root, '""', "freezer"]) await page.click(label);
    await page.shows("min -80.5 · max -80.5");
    await page.fill({ field: "id" });
    await page.shows("min 1 · max 1");
    await page.fill({ field });
    assert.ok(await publish(3, -79));
    await page.shows("min -80.5 · max -79");
    await page.search("//FREEZER");
    await page.lists(`${root}//freezer`, /-79/);
    const client = await cluster.accepted("sensor");
    assert.ok(await client.publish(`${root}//freezer`, "=1+1"));
    await page.shows("3 sampled values");
    await tab.value(`document.querySelector(".samples summary").click()`);
    await page.shows(":-80.5}");
    const { name, text } = await page.download("Download CSV");
    assert.match(name, /^tree[\w-]+freezer\.csv$/);
    const [header, first, , last] = text.split("\r\n");
    assert.equal(header, "\ufefftime,topic,field,value,unit,payload,bytes,truncated");
    assert.match(first, /^[\d-]+T[\d:.]+Z,"tree.*,-80\.5,,"\{""id"":1,/);
    assert.match(last, /,,'=1\+1,4,false$/);
    assert.equal(await client.subscribe(`${root}/#`), GRANTED);
    await page.click("Publish here");
    await page.submit("Publish", { payload: "defrost" });
    assert.equal(`${(await client.receives(`${root}//freezer`)).payload}`, "defrost");
    await page.click("Close");
  },

  async "certificates: revoke and reinstate"() {
    const device = await cluster.accepted(DEVICE, { withCertificate: true });
    await page.click("Bans");
    await page.click("Revoke certificate");
    await page.submit("Revoke", { certificate: await cluster.readCertificate(`${DEVICE}.crt`) });
    await device.closes();
    await cluster.refused(DEVICE, { withCertificate: true });
    await page.shows(DEVICE);
    await assertSearchFindsOne("revocations", DEVICE);
    await page.click("Reinstate");
    await page.submit("Reinstate");
    await cluster.accepted(DEVICE, { withCertificate: true });
  },

  async "limits: set and reset"() {
    const [limit, options] = ["connections_per_address_max", { from: "127.0.0.78" }];
    await page.click("Settings");
    await assertSearchFindsOne("limits", limit);
    await page.click("Change", limit);
    await page.fill({ value: "99999999999" });
    await page.click("Change limit");
    await page.shows("“Value” is too large.");
    await page.submit("Change limit", { value: "1" });
    await eventually("node 2 applies the limit", async () =>
      (await read("limits", 2)).items.some(({ name, value }) => name === limit && value === 1),
    );
    await cluster.accepted("one", options);
    await cluster.refused("two", options);
    await page.click("Change", limit);
    await page.submit("Change limit", { value: "" });
    await cluster.accepted("two", options);
  },

  async "configuration: reload reports the effect of each option"() {
    const client = await cluster.accepted("reloaded");
    // The replicated rule that allows everything would precede the rule of the file.
    await page.click("Rules");
    await page.click("Remove", "#");
    await page.shows("This leaves no allow rule");
    assert.match(await page.submit("Remove rule"), /all access is denied/);
    await page.click("Remove", "forbidden");
    await page.submit("Remove rule");
    await eventually("the publish is denied", async () => !(await client.publish("file/rule", "")));
    const rule = `[[acl]]\naccess = "allow"\naction = "all"\nfilter = "file/#"\n`;
    for (const node of cluster.nodes) await appendFile(node.config, `receive_max = 7\n${rule}`);
    await page.click("Settings");
    await page.click("Reload configuration");
    await page.click("Reload");
    await page.shows("Node 1", "Node 3", "acl took effect", "limits.receive_max needs a restart");
    assert.ok(await client.publish("file/rule", ""));

    await appendFile(cluster.nodes[1].config, `"<marquee>" = 1\n`);
    await page.click("Reload");
    await page.shows("<marquee>");
  },

  async "alerts: a test alert reaches the webhook"() {
    await page.click("Alerts");
    await page.lists("alerts.webhook", /127\.\d.*configuration file/s);
    await page.click("Send test alert");
    await page.click("Send");
    await page.shows("alerts.webhook", "delivered");
    assert.ok(cluster.alerts.some(body => JSON.parse(body).alert === "test"), cluster.alerts.join("\n"));
  },

  async "the charts of a new page start with the node's history"() {
    await eventually("the node has a history", async () => (await read("history")).samples.length > 1);
    await tab.go(`${cluster.nodes[0].url}?again#nodes`);
    await tab.until(`location.search === "?again" && !document.querySelector("#picture").hidden`);
    const opened = await tab.value("performance.timeOrigin");
    await tab.until(`Number(document.querySelector("#charts").dataset.since) < ${opened}`);
  },

  async "history: an MQTT user without a token opens a link, and reads exactly the permitted topics"() {
    const quorate = (...args) => execFileSync(resolve(process.argv[2]), [...args, "--config", served.config], { cwd: cluster.folder });
    const [shared, secret] = [`kept/${html("shared")}`, "kept/secret"];
    const user = { username: "Zoë", password: "pass:wörd" };
    const logIn = async password => {
      await tab.until(`document.querySelector(".reader-login:not([hidden])").offsetParent !== null`);
      await tab.type(".reader-login:not([hidden]) [name=user]", user.username);
      await tab.type(".reader-login:not([hidden]) [name=password]", password);
      await tab.press("Enter");
    };
    const logOut = async () => {
      await page.click("Log out");
      await page.shows("The history requires a login");
      assert.equal(await tab.value("sessionStorage.length"), 0);
    };
    const enterToken = async token => (await page.fill({ token }), tab.press("Enter"));
    await page.click("History");
    await page.shows("quorate archive add FILTER");
    await page.click("Users");
    await addUser(user);
    await page.click("Rules");
    for (const rule of [{ filter: "kept/#" }, { access: "deny", filter: secret, user: user.username, position: "1" }]) {
      await page.click("Add rule");
      await page.submit("Add rule", rule);
    }
    quorate("archive", "add", "kept/#");
    await eventually("the archive records", async () => (await read("archive")).policy?.filters[0].since_ms);
    const sensor = await cluster.accepted("sensor");
    for (const [topic, celsius] of [[shared, -80.5], [shared, -79], [secret, 37]])
      assert.ok(await sensor.publish(topic, JSON.stringify({ boot: 70091588971726, celsius })));
    await tab.go(`${served.url}#history?${new URLSearchParams([["topic", shared], ["topic", secret], ["range", "hour"]])}`);
    await page.shows("min -80.5 · max -79", "min 37 · max 37", "2 topics");

    await logOut();
    await logIn("wrong");
    await page.shows("The user name or password is wrong.");
    await logIn(user.password);
    await page.shows(user.username, "min -80.5 · max -79", "do not allow this user", "1 topic");
    assert.equal(await tab.value(`document.querySelector(".picker ul").textContent`), shared);
    const { text } = await page.download("Download CSV");
    assert.match(text, /^.*celsius.*\r?\n.*shared.*-80\.5.*\r?\n.*shared.*-79.*\r?\n$/);
    assert.doesNotMatch(await tab.value("location.href"), /Zo|pass|Basic/);
    await tab.value("document.body.replaceChildren(), location.reload()");
    await page.shows(user.username, "min -80.5 · max -79");

    await logOut();
    await enterToken(MONITOR_TOKEN);
    await page.shows("Read-only", "Log in to see the history");
    await logIn(user.password);
    await page.shows("min -80.5 · max -79", "1 topic");
    await page.click("Use admin token");
    await page.submit("Log in", { token: ADMIN_TOKEN });
    await page.shows("min 37 · max 37", "2 topics");
    await page.click("Nodes");
  },

  // The previous test has archived `kept/#`.
  async "value rules: preview, add, follow the alert to its plot, change, remove"() {
    const [filter, topic, field] = [`kept/${html("cold")}/+`, `kept/${html("cold")}/1`, html("celsius")];
    await page.click("Alerts");
    await page.click("Add value rule");
    await page.fill({ filter: "unarchived", field, above: "-70", amount: "0" });
    await page.click("Save rule");
    await page.shows("quorate archive add");
    assert.ok(await (await cluster.accepted("cold")).publish(topic, JSON.stringify({ [field]: -61.5 })));
    await page.fill({ filter });
    await page.click("Save rule");
    await page.shows("1 matching topic: 1 out of range", "-61.5");
    await page.submit("Save rule");
    await page.lists(filter, /above -70.*at once.*out of range/s);
    await assertReadableOnPhone();
    await tab.value(`document.querySelector(".value-rules a").click()`);
    await page.shows("alert: above -70");
    await page.click("Alerts");
    await page.click("Change", filter);
    await page.fill({ above: "-50", below: "-90" });
    await page.click("Save rule");
    await page.shows("in range");
    await page.submit("Save rule");
    await page.lists(filter, /below -90 or above -50/);
    await page.click("Remove", filter);
    await page.submit("Remove rule");
    await page.shows("There are no value rules");
    await page.click("Nodes");
  },

  async "the page of a dead node leads to the same view at another node"() {
    const [first, second, third] = cluster.nodes;
    await tab.until(`document.querySelectorAll("#load a[href]").length === 2`);
    await page.click("Users");
    first.process.kill("SIGKILL");
    await page.shows("Open node 2", "Open node 3");
    assert.equal(await tab.value(`document.querySelector("#rest a:last-child").href`), `${third.url}#users`);
    checkIsolation(tab, first.url);
    await tab.value(`document.querySelector("#rest a").click()`);
    await page.shows("This node requires a token");
    served = second;
    tab.events.length = 0;
    await page.fill({ token: ADMIN_TOKEN });
    await tab.press("Enter");
    await page.shows("served by node 2");
    await page.lists(LAB.username);
  },

  async "logging out discards the tokens"() {
    await page.click("Log out");
    await page.shows("This node requires a token");
    assert.equal(await tab.value("sessionStorage.length + localStorage.length + document.cookie.length"), 0);
  },
};

test("dashboard actions", async t => {
  try {
    await cluster.start(resolve(process.argv[2]));
    const silent = fallSilent();
    tab = await open();
    await silent;
    page = new Page(tab);
    [served] = cluster.nodes;
    await tab.go(served.url);
    for (const [name, run] of Object.entries(TESTS)) {
      let hasPassed = false;
      await t.test(name, async () => {
        await run();
        await page.assertNoMarkup();
        checkIsolation(tab, served.url);
        await page.escape();
        await cluster.endClients();
        hasPassed = true;
      });
      if (hasPassed) continue;
      // Later tests would only time out.
      for (const node of cluster.nodes) t.diagnostic(`node ${node.id}:\n${node.log.slice(-15).join("\n")}`);
      break;
    }
  } finally {
    await tab?.close();
    await cluster.stop();
  }
});

const countOf = selector => tab.value(`document.querySelectorAll(${JSON.stringify(selector)}).length`);

/** Connects a device that reports regularly and then stops. Its silence accumulates during the earlier tests. */
async function fallSilent() {
  const device = await cluster.accepted(SILENT, { node: 3 });
  cluster.clients.pop(); // stays connected until its node stops
  for (let i = 0; i < 7; i++) await Promise.all([device.publish("stalled", `${i}`), sleep(500)]);
}

async function assertSearchFindsOne(path, text) {
  assert.equal((await read(`${path}?search=${text}`)).total, 1);
  assert.equal((await read(`${path}?search=${text}-absent`)).total, 0);
}

/** Fails if a phone would clip a text of the selected view, or cover it with buttons. */
async function assertReadableOnPhone() {
  await tab.resize(390, 2000);
  const unreadable = await tab.value(`[...document.querySelectorAll("[role=tabpanel]:not([hidden]) td > .foreign")]
    .filter(text => {
      const { right, top } = text.getBoundingClientRect();
      return text.scrollWidth > text.clientWidth || document.elementFromPoint(right - 2, top + 2) !== text;
    })
    .map(text => text.textContent)`);
  assert.deepEqual(unreadable, []);
  await tab.resize(1400, 1000);
}

async function addUser({ username, password }) {
  await page.click("Add user");
  return page.submit("Add user", { name: username, password });
}

/** Reads a route of the API without the browser. */
async function read(path, node = 1) {
  const headers = { Authorization: `Bearer ${MONITOR_TOKEN}` };
  const response = await fetch(`${cluster.nodes[node - 1].url}api/v1/${path}`, { headers });
  assert.ok(response.ok, `${path}: status ${response.status}`);
  return response.json();
}
