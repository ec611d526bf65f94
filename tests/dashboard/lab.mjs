// Mock API responses for the devices and topics of a lab.

import { HOSTILE } from "./scenes.mjs";

/** The first devices have these problems. */
export const PROBLEMS = {
  refused: "the password is wrong",
  denied: 'publish to "lab/room2/door" denied: no rule matches',
  duplicate_id: "taken over 14 times; two devices probably share this client identifier",
  disconnected: "a packet of 2,097,152 bytes exceeds limits.packet_bytes_max",
  silent: "no message for 12 min, after one every 10 s",
};
const SENSORS = ["freezer", "door", "humidity", "scale", "camera"];
const SIBLINGS = Array.from({ length: 100000 }, (_, i) => `tags/${100000 + i}`);

const range = (length, item) => Array.from({ length }, (_, i) => item(i));
const occurrence = (age_s, detail) => ({ time_ms: Date.now() - age_s * 1000, age_s, detail });

export class Lab {
  constructor(isHostile) {
    const hostile = isHostile ? HOSTILE : [];
    this.devices = range(1000, i => device(i, hostile[i]));
    /** The samples of a topic's payload, if they are not simply its JSON numbers. */
    this.samples = new Map();
    /** Fixed payloads by topic; null is binary. Other topics have a changing number. */
    this.payloads = new Map([["lab/room1/camera", null], ...hostile.map(text => [text, text])]);
    const rooms = range(9, i => `lab/room${i + 1}`);
    this.children = new Map([
      [null, ["", "lab", "tags", "weather", ...hostile]],
      ["", ["/legacy"]],
      ["lab", rooms],
      ...rooms.map(room => [room, SENSORS.toSorted().map(name => `${room}/${name}`)]),
      ["tags", SIBLINGS],
    ]);
  }

  devicesOf(search, state) {
    const hasState = device =>
      state === "problem" ? device.problem : !state || device.is_connected === (state === "connected");
    return this.devices.filter(device => device.client.includes(search) && hasState(device));
  }

  topicsOf(search, parent) {
    if (!search) return this.children.get(parent) ?? [];
    return [...this.children.values()].flat().filter(topic => topic.includes(search) && !this.children.has(topic));
  }

  node(topic) {
    const children = this.children.get(topic);
    const rate = (children?.length ?? 1) / 10;
    return { topic, has_children: Boolean(children), messages: rate * 3600, rate, age_s: 0, value: this.value(topic) };
  }

  value(topic) {
    if (this.children.has(topic)) return null;
    const text = this.payloads.has(topic) ? this.payloads.get(topic) : (20 + Math.sin(Date.now() / 5000)).toFixed(2);
    const bytes = text?.length ?? 4096;
    const time_ms = Date.now();
    const defaults = { time_ms, field: "", is_metadata: false, unit: "", base_unit: "", exponent: 0, pair: [] };
    const samples = (this.samples.get(topic) ?? numbersOf(text)).map(sample => ({ ...defaults, ...sample }));
    return { time_ms, age_s: 0, bytes, text: text?.slice(0, 100), is_truncated: bytes > 100, samples };
  }
}

function numbersOf(text) {
  const leaves = (value, keys) => {
    if (typeof value === "number") return [{ field: keys.join("."), number: value }];
    return typeof value === "object" ? Object.entries(value ?? {}).flatMap(([key, it]) => leaves(it, [...keys, key])) : [];
  };
  try {
    return leaves(JSON.parse(text), []);
  } catch {
    return [];
  }
}

function device(i, hostile) {
  const [kind, detail] = Object.entries(PROBLEMS)[i] ?? [];
  const is_connected = kind !== "refused" && i % 9 !== 3;
  const last_publish = occurrence(i % 10, hostile ?? `lab/room${(i % 9) + 1}/${SENSORS[i % 5]}`);
  return {
    client: hostile ?? `${SENSORS[i % 5]}-${String(i).padStart(3, "0")}`,
    user: hostile ?? "sensors",
    address: `192.0.2.${i % 250}:${50000 + i}`,
    node: (i % 3) + 1,
    is_connected,
    last_seen_ms: last_publish.time_ms,
    last_seen_age_s: last_publish.age_s,
    last_publish,
    last_disconnect: is_connected ? null : occurrence(40, "the client closed the connection"),
    last_refusal: i < 2 ? occurrence(3, detail) : null,
    connects: 1,
    published: 360 + i,
    denied: kind === "denied" ? 57 : 0,
    dropped: 0,
    problem: kind && { kind, detail: hostile ?? detail, age_s: 180, identifiers: kind === "refused" ? 80 : 1 },
  };
}
