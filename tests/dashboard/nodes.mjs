// A cluster of real nodes in a temporary directory, and MQTT 5.0 clients of it.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { createServer as createHttpServer } from "node:http";
import Module, { createRequire } from "node:module";
import { connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { connect as connectTls } from "node:tls";

// Only Debian's own build of Node searches the directory of Debian's MQTT.js. Node reads NODE_PATH at
// startup, so it must be told to read it again.
process.env.NODE_PATH ??= "/usr/share/nodejs";
Module._initPaths();
const { MqttClient } = createRequire(import.meta.url)("mqtt");

export const ADMIN_TOKEN = "admin-0123456789abcdef";
export const MONITOR_TOKEN = "monitor-0123456789abcdef";
/** A user of the password file. */
export const LAB = { username: "lab", password: "lab password" };
/** The name of a client certificate. */
export const DEVICE = "device-1";

const TIMEOUT_MS = 60000;
/** A loopback address of this process, so that no other test takes a reserved port. */
const HOST = `127.${160 + ((process.pid >> 8) % 64)}.${process.pid % 256}.1`;

/** Polls `condition` until it is true, and resolves to its value. */
export async function eventually(what, condition) {
  for (const end = Date.now() + TIMEOUT_MS; Date.now() < end; await sleep(50)) {
    const value = await condition();
    if (value) return value;
  }
  throw new Error(`not within ${TIMEOUT_MS / 1000} s: ${what}`);
}

export class Cluster {
  nodes = [];
  clients = [];
  /** The bodies that the nodes have posted to their webhook. */
  alerts = [];

  /** Starts three nodes of the executable `program`. Call `stop` even if this fails. */
  async start(program) {
    this.folder = await mkdtemp(join(tmpdir(), "dashboard-nodes-"));
    const cwd = this.folder;
    await writeFile(join(cwd, "admin-token"), ADMIN_TOKEN, { mode: 0o600 });
    await writeFile(join(cwd, "monitor-token"), MONITOR_TOKEN, { mode: 0o600 });
    await writeFile(join(cwd, "secret"), "0123456789abcdef0123456789abcdef", { mode: 0o600 });
    execFileSync(program, ["passwd", "--stdin", "passwords", LAB.username], { cwd, input: `${LAB.password}\n` });
    execFileSync(program, ["certs", "certs", `broker,${HOST}`, DEVICE], { cwd, stdio: "pipe" });
    this.webhook = createHttpServer(async (request, response) => {
      this.alerts.push(Buffer.concat(await request.toArray()).toString());
      response.end();
    });
    await once(this.webhook.listen(0, HOST), "listening");
    const ports = await freePorts(12);
    this.nodes = [1, 2, 3].map(id => {
      const [mqtt, tls, http, peer] = ports.splice(0, 4);
      return { id, mqtt, tls, http, peer, url: `http://${HOST}:${http}/`, config: join(cwd, `${id}.toml`), log: [] };
    });
    for (const node of this.nodes) {
      await writeFile(node.config, this.configuration(node));
      node.process = spawn(program, ["serve", "--config", node.config], { cwd, stdio: ["ignore", "pipe", "pipe"] });
      node.ended = once(node.process, "close");
      for (const input of [node.process.stdout, node.process.stderr])
        createInterface({ input }).on("line", line => node.log.push(line));
    }
    process.on("exit", () => this.kill());
    for (const node of this.nodes)
      await eventually(`node ${node.id} is ready`, () => {
        if (node.process.exitCode !== null) throw new Error(`node ${node.id} has exited:\n${node.log.join("\n")}`);
        return node.log.includes("cluster ready");
      });
  }

  configuration({ id, mqtt, tls, http, peer }) {
    const members = this.nodes.map(node => `{ node = ${node.id}, address = "${HOST}:${node.peer}" }`);
    return `listen = ["${HOST}:${mqtt}"]
data = "data-${id}"
password_file = "passwords"
[tls]
listen = ["${HOST}:${tls}"]
certificate = "certs/broker.crt"
key = "certs/broker.key"
client_ca = "certs/ca.crt"
[monitoring]
listen = ["${HOST}:${http}"]
token_file = "monitor-token"
[admin]
token_file = "admin-token"
[alerts]
webhook = "http://${HOST}:${this.webhook.address().port}/"
[cluster]
name = "lab"
node = ${id}
listen = "${HOST}:${peer}"
members = [${members.join(", ")}]
secret_file = "secret"
shards = 4
[limits]
connections_max = 200
`;
  }

  readCertificate = name => readFile(join(this.folder, "certs", name), "utf8");

  /**
   * Connects to a node, from the IP address `from` or with the certificate of `DEVICE`. Resolves to the
   * client once it is accepted or refused. Other `options` are those of MQTT.js.
   */
  async connect(clientId, { node = 2, from, withCertificate = false, ...options } = {}) {
    const { mqtt, tls } = this.nodes[node - 1];
    const files = withCertificate ? ["ca.crt", `${DEVICE}.crt`, `${DEVICE}.key`] : [];
    const [ca, cert, key] = await Promise.all(files.map(this.readCertificate));
    const open = () =>
      cert ? connectTls({ host: HOST, port: tls, ca, cert, key }) : connect({ host: HOST, port: mqtt, localAddress: from });
    const client = new Client(open, { clientId, ...(cert ? {} : LAB), ...options });
    this.clients.push(client);
    await eventually(`a response to the CONNECT of ${clientId}`, () => client.isAccepted || client.isClosed);
    return client;
  }

  /** Connects until the node accepts the client. A node may apply a change a moment after another node. */
  accepted(clientId, options) {
    return eventually(`${clientId} is accepted`, async () => {
      const client = await this.connect(clientId, options);
      return client.isAccepted && client;
    });
  }

  /** Connects until the node refuses the client, and resolves to the reason code, if there is one. */
  async refused(clientId, options) {
    const client = await eventually(`${clientId} is refused`, async () => {
      const client = await this.connect(clientId, options);
      await client.end();
      return !client.isAccepted && client;
    });
    return client.error?.code;
  }

  endClients() {
    return Promise.all(this.clients.splice(0).map(client => client.end()));
  }

  kill() {
    for (const node of this.nodes) node.process?.kill("SIGKILL");
  }

  async stop() {
    this.kill();
    await Promise.all(this.nodes.map(node => node.ended));
    await this.endClients();
    this.webhook?.close().closeAllConnections();
    if (this.folder) await rm(this.folder, { recursive: true, force: true });
  }
}

/** One connection, which is never reopened. `messages` are the received PUBLISH packets. */
class Client {
  messages = [];

  constructor(open, options) {
    this.mqtt = new MqttClient(open, { protocolVersion: 5, reconnectPeriod: 0, keepalive: 0, connectTimeout: TIMEOUT_MS, ...options });
    this.mqtt.on("connect", ({ sessionPresent }) => Object.assign(this, { isAccepted: true, sessionPresent }));
    this.mqtt.on("message", (_topic, _payload, packet) => this.messages.push(packet));
    this.mqtt.on("error", error => (this.error = error));
    this.mqtt.on("close", () => (this.isClosed = true));
  }

  /** Resolves to the reason code of the SUBACK. */
  async subscribe(filter) {
    let code;
    this.mqtt.on("packetreceive", packet => packet.cmd === "suback" && ([code] = packet.granted));
    this.mqtt.subscribe(filter, { qos: 1 });
    await eventually(`a SUBACK for ${filter}`, () => code !== undefined);
    return code;
  }

  /** Publishes with QoS 1, and resolves to whether the node accepted the message. */
  async publish(topic, payload, retain = false) {
    let outcome;
    this.mqtt.publish(topic, payload, { qos: 1, retain }, error => (outcome ??= { error }));
    return !(await eventually(`a PUBACK for ${topic}`, () => outcome)).error;
  }

  receives(topic) {
    return eventually(`a message on ${topic}`, () => this.messages.find(message => message.topic === topic));
  }

  closes() {
    return eventually(`the connection of ${this.mqtt.options.clientId} closes`, () => this.isClosed);
  }

  end() {
    this.mqtt.end(true);
    return this.closes();
  }
}

async function freePorts(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, HOST));
  await Promise.all(servers.map(server => once(server, "listening")));
  const ports = servers.map(server => server.address().port);
  await Promise.all(servers.map(server => once(server.close(), "close")));
  return ports;
}
