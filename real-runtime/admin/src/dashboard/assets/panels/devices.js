// The grouped problems of devices with their causes, and all known devices, connected or not.

import { fetchJson } from "../api.js";
import { make, untrusted } from "../dom.js";
import { Listing } from "../listing.js";
import { count } from "../numbers.js";
import { age, link, NUMBER, optional, WRAP } from "../tables.js";
import { deviceState, incidentAge, showDevice } from "./device.js";

const STATES = { All: "", Problems: "problem", Connected: "connected", Disconnected: "disconnected" };

/** `trace({ client })` starts a trace. */
export const devicesPanel = (panel, trace) =>
  new Listing(panel, {
    path: "devices",
    load: async ({ state, ...query }) => {
      if (state !== "problem") return fetchJson("devices", { state, ...query });
      const empty = query.search ? null : "No device has a problem.";
      return { ...(await fetchJson("devices/problems", query)), noun: ["problem", "problems"], empty };
    },
    layout: "stacked",
    noun: ["device", "devices"],
    key: device => device.client,
    choices: { state: STATES },
    empty: "No device has tried to connect yet.",
    columns: [
      { name: "Device", cell: ({ client }) => link(client, () => showDevice(client, trace)) },
      { name: "State", cell: deviceState },
      { name: "Cause or last topic", attributes: WRAP, cell: summary },
      { name: "User", priority: 3, cell: device => optional(device.user) },
      { name: "Last seen", attributes: NUMBER, cell: device => age(device.last_seen_age_s, device.last_seen_ms) },
      { name: "Published", priority: 2, attributes: NUMBER, cell: device => count(device.published) },
      { name: "Denied", priority: 2, title: "refused publishes and subscriptions", attributes: NUMBER, cell: device => failures(device.denied) },
      { name: "Dropped", priority: 3, title: "messages to the device", attributes: NUMBER, cell: device => failures(device.dropped) },
    ],
  });

function summary(device) {
  const { problem, is_connected, last_disconnect, last_publish } = device;
  if (problem) return make("span", { class: "cause" }, untrusted(problem.detail), origin(device));
  const latest = is_connected ? last_publish : last_disconnect;
  return latest && make("span", { class: "soft" }, untrusted(latest.detail));
}

/** The size, the source and the age of a problem. */
function origin({ problem, user, address }) {
  const parts = [
    problem.identifiers > 1 && make("b", `${count(problem.identifiers)} identifiers`),
    user && make("span", "user ", untrusted(user, 60)),
    address && untrusted(address),
    incidentAge(problem),
  ];
  return make("small", ...parts.filter(Boolean).flatMap((part, i) => (i ? [" · ", part] : [part])));
}

export const failures = n => make("span", { class: n ? "error" : "soft" }, count(n));
