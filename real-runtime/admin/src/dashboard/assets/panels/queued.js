// Counts queued messages for the confirmations of changes to users and rules.

import { fetchJson } from "../api.js";
import { plural } from "../numbers.js";

const UNKNOWN = "an unknown number of queued messages";

/**
 * A phrase for the number of messages that a removal of the user `name` deletes.
 * @param {string} name
 */
export async function messagesOfUser(name) {
  const counts = await fetchJson("user", { name }).catch(() => null);
  return typeof counts?.messages === "number" ? plural(counts.messages, "queued message") : UNKNOWN;
}

/** A phrase for the number of messages that are queued for all clients. */
export async function queuedMessages() {
  // A change is possible although a node does not answer.
  const page = await fetchJson("sessions", { limit: 1000 }).catch(() => null);
  if (!page) return UNKNOWN;
  const total = page.items.reduce((sum, session) => sum + session.messages, 0);
  // The longest queues come first.
  const isExact = page.is_complete && !(page.next_cursor && page.items.at(-1)?.messages);
  return `${isExact ? "" : "at least "}${plural(total, "queued message")}`;
}
