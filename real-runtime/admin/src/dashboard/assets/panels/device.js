// The dialog of one client identifier: its device record, and its current connection.

import { fetchJson, RequestError, send } from "../api.js";
import { openDetails, openForm } from "../dialog.js";
import { make, sentence, untrusted, untrustedName } from "../dom.js";
import { adminButton } from "../login.js";
import { ago, bytes, count, duration, plural } from "../numbers.js";
import { age, badge, button, optional, properties } from "../tables.js";
import { banClients } from "./bans.js";
import { kickClients } from "./kick.js";
import { subscriptionTable } from "./subscriptions.js";

/** The style and label of each kind of problem. */
const PROBLEMS = {
  refused: ["error", "login refused"],
  handshake: ["error", "handshake failed"],
  reboot_loop: ["error", "reboot loop"],
  denied: ["error", "denied"],
  duplicate_id: ["error", "duplicate ID"],
  disconnected: ["error", "cut off"],
  dropped: ["caution", "messages dropped"],
  silent: ["caution", "silent"],
};

export function deviceState({ problem, is_connected }) {
  if (problem) return badge(...(PROBLEMS[problem.kind] ?? ["error", problem.kind]));
  return is_connected ? badge("good", "connected") : badge("soft", "disconnected");
}

export const incidentAge = ({ age_s }) => (Number.isFinite(age_s) ? `last incident ${ago(age_s)}` : null);

/** `trace({ client })` starts a trace. */
export const showDevice = (id, trace) =>
  openDetails("Device", async () => {
    // A device may be disconnected, and the record of a connected client may have been evicted.
    const results = await Promise.allSettled([fetchJson("device", { id }), fetchJson("client", { id })]);
    const [device, client] = results.map(result => result.value);
    const errors = results.map(result => result.reason).filter(error => error && error.status !== 404);
    for (const error of errors) if (!(error instanceof RequestError)) throw error;
    const known = client ?? device;
    if (!known) throw errors[0] ?? results[0].reason;
    return {
      content: [
        untrustedName(id),
        device?.problem && problemSummary(device),
        properties({
          User: optional(known.user) ?? "anonymous",
          Address: untrusted(known.address),
          Node: `${known.node}`,
          ...(device && counters(device)),
        }),
        device && occurrences(device),
        ...errors.map(error => make("p", { class: "caution" }, sentence(error.message))),
        ...(client ? connection(client) : [!errors.length && make("h3", "Not connected")]),
      ],
      actions: [
        button("Trace", () => trace({ client: id })),
        ...(client ? [adminButton("Kick", () => kickClients(client))] : []),
        ...(device ? [adminButton("Forget", () => forgetDevice(id))] : []),
        adminButton("Ban", () => banClients(known)),
      ],
    };
  });

function problemSummary(device) {
  const when = make("small", incidentAge(device.problem));
  return make("p", { class: "problem" }, deviceState(device), " ", untrusted(device.problem.detail), " ", when);
}

const forgetDevice = id =>
  openForm({
    title: "Forget the device?",
    text: [
      "This removes the record of ",
      untrusted(id),
      ", and of the identifiers that are grouped with it. Sessions and messages stay, and a device returns with its next activity.",
    ],
    submit: "Forget device",
    isDestructive: true,
    run: async () => `Forgot ${plural((await send("DELETE", "devices", { query: { id } })).forgotten, "device record")}.`,
  });

const counters = device => ({
  "Last seen": age(device.last_seen_age_s, device.last_seen_ms),
  Connects: count(device.connects),
  Published: count(device.published),
  Denied: count(device.denied),
  Dropped: count(device.dropped),
});

function occurrences({ last_publish, last_refusal, last_disconnect, last_failed_handshake }) {
  const describe = last => last && make("span", age(last.age_s, last.time_ms), ": ", untrusted(last.detail));
  const list = properties({
    "Last publish": describe(last_publish) ?? "none",
    "Last refusal": describe(last_refusal),
    "Last disconnect": describe(last_disconnect),
    "Last failed handshake from its address": describe(last_failed_handshake),
  });
  return make("div", { class: "occurrences" }, list);
}

const connection = client => [
  make("h3", "Current connection"),
  properties({
    MQTT: client.protocol,
    "Connected for": duration(client.connected_s),
    "Keep alive": client.keep_alive_s ? duration(client.keep_alive_s) : "off",
    Session: client.clean ? "clean" : "persistent",
    "Will topic": optional(client.will_topic),
    "Publish attempts": `${count(client.messages_received)}, ${bytes(client.bytes_received)}`,
    Delivered: `${plural(client.messages_sent, "message")}, ${bytes(client.bytes_sent)}`,
    Unsent: bytes(client.bytes_waiting),
  }),
  !client.is_complete && make("p", { class: "caution" }, "A node did not respond, so subscriptions may be missing."),
  subscriptionTable(client.filters),
];
