// The sessions and the shared subscriptions, with their queues.

import { fetchJson, send } from "../api.js";
import { openDetails, openForm } from "../dialog.js";
import { make, untrusted, untrustedName } from "../dom.js";
import { Listing } from "../listing.js";
import { adminButton } from "../login.js";
import { bytes, count, duration, plural, since } from "../numbers.js";
import { actionColumn, button, link, NUMBER, optional, properties, titledTable } from "../tables.js";
import { ARRIVED, payloadPreview } from "./retained.js";
import { subscriptionTable } from "./subscriptions.js";

/** The number of queued messages that the node lists for a session. */
const SHOWN_MAX = 20;

/** `trace({ client })` starts a trace. */
export const sessionsPanel = (panel, trace) =>
  new Listing(panel, {
    path: "sessions",
    noun: ["session", "sessions"],
    key: session => session.client,
    empty: "There are no sessions.",
    columns: [
      { name: "Client", cell: ({ client }) => link(client, () => showSession(client, trace)) },
      { name: "Owner", priority: 2, cell: session => optional(session.user) },
      { name: "Connection", cell: connection },
      { name: "Queued", attributes: NUMBER, cell: session => count(session.messages) },
      { name: "Size", priority: 2, attributes: NUMBER, cell: session => bytes(session.bytes) },
      { name: "Filters", priority: 3, title: "subscriptions", attributes: NUMBER, cell: session => count(session.subscriptions) },
      { name: "Expires", priority: 2, attributes: NUMBER, cell: expiry },
      { ...actionColumn(session => (session.group ? [] : [adminButton("Delete", () => deleteSession(session.client))])), priority: 2 },
    ],
  });

function connection({ connected_to, offline_since_ms, group }) {
  if (group) return `${count(group.connected)} of ${plural(group.members, "member")}`;
  if (connected_to !== null) return `node ${connected_to}`;
  return offline_since_ms === null ? "offline" : `offline since ${since(offline_since_ms)}`;
}

const expiry = ({ expires_in_s }) => (expires_in_s === null ? null : `in ${duration(expires_in_s)}`);

function lifetime({ clean, expiry_s }) {
  if (clean) return "with the connection";
  return expiry_s === null ? "never" : `${duration(expiry_s)} after the connection`;
}

const QUEUE_COLUMNS = [
  { name: "Topic", cell: message => untrusted(message.topic) },
  { name: "Payload", cell: payloadPreview },
  ARRIVED,
  { name: "QoS", attributes: NUMBER, cell: message => `${message.qos}` },
  { name: "Size", attributes: NUMBER, cell: message => bytes(message.bytes) },
];

const GROUP_COLUMNS = [
  { name: "Group", cell: group => untrusted(group.client) },
  { name: "Connected", cell: connection },
  { name: "Queued", attributes: NUMBER, cell: group => count(group.messages) },
  { name: "Size", attributes: NUMBER, cell: group => bytes(group.bytes) },
];

const groupProperties = session => ({
  Connected: connection(session),
  Members: untrusted(session.group.clients.join(", ")),
  Expires: "with its last member",
});

function sessionProperties(session) {
  const { connected_to, offline_since_ms } = session;
  return {
    Owner: optional(session.user) ?? "anonymous",
    "Connected to": connected_to === null ? null : connection(session),
    "Offline since": offline_since_ms === null ? (connected_to === null ? "unknown" : null) : since(offline_since_ms),
    Expires: expiry(session) ?? lifetime(session),
  };
}

const showSession = (id, trace) =>
  openDetails(id.startsWith("$share/") ? "Shared subscription" : "Session", async () => {
    const session = await fetchJson("session", { id });
    const { queued, messages, group, groups, stuck_on } = session;
    // A short list lacks large messages that are only on disk.
    const part = `${queued.length < SHOWN_MAX ? "" : "The oldest "}${count(queued.length)} of ${plural(messages, "queued message")}`;
    const queueTitle = queued.length < messages ? part : messages ? "Queued messages" : "No queued messages";
    const stuckTitle = stuck_on && `${plural(stuck_on.closes, "connection")} ended when this message was sent again`;
    return {
      content: [
        untrustedName(id),
        properties({
          ...(group ? groupProperties(session) : sessionProperties(session)),
          Queued: `${plural(messages, "message")}, ${bytes(session.bytes)}`,
          Shard: group ? null : count(session.shard),
        }),
        !session.is_complete && make("p", { class: "caution" }, "A node did not respond, so messages may be missing."),
        !group && subscriptionTable(session.filters),
        groups.length > 0 && titledTable("Queues of its shared subscriptions", GROUP_COLUMNS, groups),
        Boolean(stuck_on?.message) && titledTable(stuckTitle, QUEUE_COLUMNS, [stuck_on.message]),
        titledTable(queueTitle, QUEUE_COLUMNS, queued),
      ],
      actions: group ? [] : [button("Trace", () => trace({ client: id })), adminButton("Delete", () => deleteSession(id))],
    };
  });

/** The messages that end with a session: its own, and those of the groups that have no other member. */
function losses({ messages, groups, is_complete }) {
  const ending = groups.filter(({ group, messages }) => group.members === 1 && messages > 0);
  const total = ending.reduce((sum, group) => sum + group.messages, messages);
  return [
    `${is_complete ? "" : "at least "}${plural(total, "queued message")}`,
    ...ending.flatMap(group => [`, including ${count(group.messages)} of `, untrusted(group.client), ", whose last member it is"]),
  ];
}

async function deleteSession(client) {
  // A session can be deleted although a node does not answer. The deletion reports a missing session.
  const dropped = await fetchJson("session", { id: client }).then(losses, () => ["an unknown number of queued messages"]);
  openForm({
    title: "Delete the session?",
    text: ["This disconnects ", untrusted(client), ", and deletes its subscriptions and ", ...dropped, "."],
    submit: "Delete session",
    isDestructive: true,
    run: async () => {
      const { messages } = await send("DELETE", "session", { query: { id: client } });
      return ["Deleted the session of ", untrusted(client), messages === null ? "." : `, with ${plural(messages, "queued message")}.`];
    },
  });
}
