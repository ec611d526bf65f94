// The connected clients.

import { untrusted } from "../dom.js";
import { Listing } from "../listing.js";
import { adminButton } from "../login.js";
import { bytes, count, duration } from "../numbers.js";
import { actionColumn, link, NUMBER, optional } from "../tables.js";
import { showDevice } from "./device.js";
import { failures } from "./devices.js";
import { kickClients } from "./kick.js";

/** `trace({ client })` starts a trace. */
export const clientsPanel = (panel, trace) =>
  new Listing(panel, {
    path: "clients",
    noun: ["client", "clients"],
    key: client => `${client.node} ${client.client}`,
    tools: [adminButton("Kick clients", () => kickClients())],
    empty: "No client is connected.",
    columns: [
      { name: "Client", sort: "", cell: ({ client }) => link(client, () => showDevice(client, trace)) },
      { name: "Node", priority: 2, cell: client => `${client.node}` },
      { name: "User", priority: 2, cell: client => optional(client.user) },
      { name: "Address", priority: 3, cell: client => untrusted(client.address) },
      sortable("Connected", "connected_s", duration, { priority: 2 }),
      sortable("Filters", "subscriptions", count, { priority: 3, title: "subscriptions" }),
      sortable("Attempts", "messages_received", count, { priority: 3, title: "publishes on this connection, accepted or not" }),
      { name: "Published", title: "accepted publishes, on all connections of the device", attributes: NUMBER, cell: client => count(client.published) },
      { name: "Denied", title: "refused publishes and subscriptions, on all connections of the device", attributes: NUMBER, cell: client => failures(client.denied) },
      sortable("Delivered", "messages_sent", count, { priority: 2, title: "messages to the client" }),
      sortable("Unsent", "bytes_waiting", bytes, { priority: 2, title: "bytes not yet written to the client's socket" }),
      actionColumn(client => [adminButton("Kick", () => kickClients(client))]),
    ],
  });

const sortable = (name, field, format, options) => ({
  name,
  ...options,
  sort: field,
  attributes: NUMBER,
  cell: client => format(client[field]),
});
