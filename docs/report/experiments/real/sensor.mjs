#!/usr/bin/env node
// Connects at the first input line, and publishes the others. Arguments: TOPIC PORT KEEP_ALIVE SESSION.
import { createRequire } from "node:module";
import process from "node:process";
import { createInterface } from "node:readline";

const mqtt = createRequire(import.meta.url)("mqtt");
const [topic, port, keepAlive, session] = process.argv.slice(2);
const lines = createInterface({ input: process.stdin });
process.stdout.write("loaded\n");
lines.once("line", () => {
  const options = { clientId: topic, keepalive: Number(keepAlive), clean: session === "clean" };
  const client = mqtt.connect(`mqtt://127.0.0.1:${port}`, options);
  client.on("error", (/** @type {Error} */ error) => process.stderr.write(`${topic}: ${error.message}\n`));
  lines.on("line", line => client.publish(topic, line, { qos: 1 }));
});
