// Counts queued messages for the confirmations of changes to users and rules.

import { fetchJson } from "../api.js";
import { plural } from "../numbers.js";

/**
 * A phrase for the number of messages that are queued for `user`, or for all clients.
 * @param {string} [user]
 */
export async function queuedMessages(user) {
  // A change is possible although a node does not answer.
  const page = await fetchJson("sessions", { limit: 1000, ...(user && { user }) }).catch(() => null);
  if (!page) return "an unknown number of queued messages";
  const total = page.items.reduce((sum, session) => sum + session.messages, 0);
  // The longest queues come first.
  const isExact = page.is_complete && !(page.next_cursor && page.items.at(-1)?.messages);
  return `${isExact ? "" : "at least "}${plural(total, "queued message")}`;
}
