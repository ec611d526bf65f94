// The causes of the dropped messages in the charts' time span.

import { make } from "./dom.js";
import { count, time } from "./numbers.js";
import { isInUse, NUMBER, titledTable, WRAP } from "./tables.js";

/** @typedef {{ reason: string, messages: number, lastMs: number }} Drops */

/** @type {Record<string, string>} */
const CAUSES = {
  expired: "The message expired before its delivery.",
  queue_full: "A session's queue was full. See Sessions.",
  slow_consumer: "A client read QoS 0 messages too slowly. See Unsent in Clients.",
  session_ended: "A session ended with queued messages.",
  not_authorized: "The access rules denied the message. Devices counts such a publish as Denied.",
  packet_too_large: "The message exceeded the subscriber's Maximum Packet Size.",
  retained_full: "A limit on retained messages was reached.",
  no_room: "A node lacked disk space or memory.",
  apart: "A node refused QoS 0 messages during a network partition.",
  in_transit: "A QoS 0 message was between two members when a leader failed or its publisher reconnected.",
};

/** @type {import("./tables.js").Column<Drops>[]} */
const COLUMNS = [
  { name: "Reason", priority: 2, cell: ({ reason }) => make("code", reason) },
  { name: "Cause", attributes: WRAP, cell: ({ reason }) => CAUSES[reason] ?? reason },
  { name: "Messages", attributes: NUMBER, cell: ({ messages }) => count(messages) },
  { name: "Last", attributes: NUMBER, cell: ({ lastMs }) => time(lastMs) },
];

/**
 * @param {HTMLElement} container
 * @param {(import("quorate-api").Schemas["Sample"] & { intervalMs: number })[]} samples oldest first
 */
export function showDrops(container, samples) {
  /** @type {Map<string, Drops>} */
  const drops = new Map();
  for (const { time_ms, intervalMs, dropped_by_reason } of samples)
    for (const [reason, perSecond] of Object.entries(dropped_by_reason ?? {})) {
      const messages = (drops.get(reason)?.messages ?? 0) + (perSecond * intervalMs) / 1000;
      drops.set(reason, { reason, messages, lastMs: time_ms });
    }
  const rows = [...drops.values()].sort((a, b) => b.messages - a.messages);
  const table = titledTable("Dropped messages", COLUMNS, rows);
  container.hidden = !rows.length;
  if (!table.isEqualNode(container.firstChild) && !isInUse(container)) container.replaceChildren(table);
}
