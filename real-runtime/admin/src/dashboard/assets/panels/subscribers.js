// The dialog that names the subscribers of a topic filter.

import { fetchJson } from "../api.js";
import { openDetails } from "../dialog.js";
import { make, untrusted, untrustedName } from "../dom.js";
import { count, plural } from "../numbers.js";
import { NUMBER, optional, titledTable } from "../tables.js";

/** @typedef {import("quorate-api").Schemas["SessionSummary"] & { qos: number, share?: string }} Subscriber */

const PAGE_ROWS = 1000;
/** Only a session's details name its filters, so each session with subscriptions costs a request. */
const REQUESTS_MAX = 300;
/** The list of filters counts a shared subscription without this prefix. */
const SHARE = /^\$share\/([^/]+)\//;

/** @type {import("../tables.js").Column<Subscriber>[]} */
const COLUMNS = [
  { name: "Client", cell: ({ client }) => untrusted(client) },
  { name: "User", priority: 2, cell: ({ user }) => optional(user) },
  { name: "Connection", cell: ({ connected_to: node }) => (node == null ? "offline" : `node ${node}`) },
  { name: "Group", cell: ({ share }) => optional(share) },
  { name: "QoS", priority: 2, attributes: NUMBER, cell: ({ qos }) => `${qos}` },
];

/** @param {Required<import("quorate-api").Schemas["Subscription"]>} subscription */
export const showSubscribers = ({ filter, subscribers }) =>
  openDetails("Subscribers", async () => {
    const { found, isComplete } = await findSubscribers(filter, subscribers);
    const warning = `Not all sessions were searched. The filter has ${count(subscribers)} in all.`;
    return {
      content: [
        untrustedName(filter),
        titledTable(plural(found.length, "subscriber"), COLUMNS, found),
        !isComplete && make("p", { class: "caution" }, warning),
      ],
      actions: [],
    };
  });

/**
 * Searches the sessions, longest queue first, until it has the `expected` number of subscribers.
 * @param {string} filter
 * @param {number} expected
 */
async function findSubscribers(filter, expected) {
  /** @type {Subscriber[]} */
  const found = [];
  /** @type {{ limit: number, cursor?: string }} */
  const query = { limit: PAGE_ROWS };
  let [requests, isComplete] = [0, true];
  do {
    const page = await fetchJson("sessions", query);
    isComplete &&= page.is_complete;
    for (const session of page.items.filter(session => session.subscriptions && !session.group)) {
      if (++requests > REQUESTS_MAX) return { found, isComplete: false };
      for (const { filter: subscribed, qos } of await subscriptionsOf(session.client))
        if (subscribed.replace(SHARE, "") === filter)
          found.push({ ...session, qos, share: subscribed.match(SHARE)?.[1] });
      if (found.length >= expected) return { found, isComplete: true };
    }
    query.cursor = page.next_cursor ?? undefined;
  } while (query.cursor);
  return { found, isComplete };
}

/** @param {string} id */
const subscriptionsOf = id =>
  fetchJson("session", { id }).then(
    session => session.filters,
    error => {
      if (error.status !== 404) throw error;
      return []; // the session has ended since it was listed
    },
  );
