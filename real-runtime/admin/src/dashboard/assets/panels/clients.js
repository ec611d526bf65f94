// The connected clients.

import { fetchJson, send } from "../api.js";
import { openDetails, openForm, withWarnings } from "../dialog.js";
import { make, untrusted, untrustedBlock } from "../dom.js";
import { targetFields } from "../fields.js";
import { Listing } from "../listing.js";
import { adminButton } from "../login.js";
import { bytes, count, duration, plural } from "../numbers.js";
import { actionColumn, button, link, NUMBER, optional, properties } from "../tables.js";
import { banClients } from "./bans.js";
import { subscriptionTable } from "./subscriptions.js";

/** `trace({ client })` starts a trace. */
export const clientsPanel = (panel, trace) =>
  new Listing(panel, {
    path: "clients",
    noun: ["client", "clients"],
    key: client => `${client.node} ${client.client}`,
    searches: { search: "Search clients" },
    tools: [adminButton("Kick clients", () => kickClients())],
    empty: "No client is connected.",
    columns: [
      { name: "Client", sort: "", cell: ({ client }) => link(client, () => showClient(client, trace)) },
      { name: "Node", cell: client => `${client.node}` },
      { name: "User", cell: client => optional(client.user) },
      { name: "Address", cell: client => untrusted(client.address) },
      sortable("Connected", "connected_s", duration),
      sortable("Filters", "subscriptions", count, "subscriptions"),
      sortable("Received", "messages_received", count, "messages from the client"),
      sortable("Sent", "messages_sent", count, "messages to the client"),
      sortable("Unsent", "bytes_waiting", bytes, "bytes buffered for the client and not yet written to its socket"),
      actionColumn(client => [adminButton("Kick", () => kickClients(client))]),
    ],
  });

const sortable = (name, field, format, title) => ({
  name,
  title,
  sort: field,
  attributes: NUMBER,
  cell: client => format(client[field]),
});

const showClient = (id, trace) =>
  openDetails("Client", async () => {
    const client = await fetchJson("client", { id });
    const traffic = (messages, size) => `${plural(messages, "message")}, ${bytes(size)}`;
    return {
      content: [
        untrustedBlock(id),
        properties({
          User: optional(client.user) ?? "anonymous",
          Address: untrusted(client.address),
          Node: `${client.node}`,
          MQTT: client.protocol,
          "Connected for": duration(client.connected_s),
          "Keep alive": client.keep_alive_s ? duration(client.keep_alive_s) : "off",
          Session: client.clean ? "clean" : "persistent",
          "Will topic": optional(client.will_topic),
          Unsent: bytes(client.bytes_waiting),
          Received: traffic(client.messages_received, client.bytes_received),
          Sent: traffic(client.messages_sent, client.bytes_sent),
        }),
        !client.is_complete && make("p", { class: "caution" }, "A node did not respond, so subscriptions may be missing."),
        subscriptionTable(client.filters),
      ],
      actions: [
        button("Trace", () => trace({ client: id })),
        adminButton("Kick", () => kickClients(client)),
        adminButton("Ban", () => banClients(client)),
      ],
    };
  });

/** Opens the form that disconnects clients, optionally selected by a property of `client`. */
function kickClients(client) {
  const target = targetFields(client);
  openForm({
    title: "Kick clients",
    text: "Every node disconnects the matching clients. They keep persistent sessions, and may connect again.",
    fields: [target.fields],
    submit: "Kick",
    isDestructive: true,
    run: async values => {
      const [kind, value] = target.read(values);
      const { disconnected, unreachable } = await send("POST", "clients/kick", { body: { [kind]: value } });
      const warnings = unreachable.map(node => `node ${node} did not respond, so its clients may still be connected`);
      return withWarnings({ warnings }, `Disconnected ${plural(disconnected, "client")}.`);
    },
  });
}
