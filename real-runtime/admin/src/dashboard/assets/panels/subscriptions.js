// The subscribed topic filters.

import { untrusted } from "../dom.js";
import { Listing } from "../listing.js";
import { count } from "../numbers.js";
import { actionColumn, button, NUMBER, titledTable } from "../tables.js";
import { showSubscribers } from "./subscribers.js";

const FILTER = { name: "Topic filter", cell: ({ filter }) => untrusted(filter) };

/** `trace({ topic })` starts a trace. */
export const subscriptionsPanel = (panel, trace) =>
  new Listing(panel, {
    path: "subscriptions",
    layout: "cards",
    noun: ["topic filter", "topic filters"],
    key: row => row.filter,
    empty: "There are no subscriptions.",
    columns: [
      FILTER,
      { name: "Subscribers", attributes: NUMBER, cell: row => count(row.subscribers) },
      actionColumn(row => [button("Trace", () => trace({ topic: row.filter })), button("Subscribers", () => showSubscribers(row))]),
    ],
  });

/** The subscriptions of one client or session. */
export const subscriptionTable = subscriptions =>
  titledTable(
    subscriptions.length ? "Subscriptions" : "No subscriptions",
    [FILTER, { name: "QoS", attributes: NUMBER, cell: ({ qos }) => `${qos}` }],
    subscriptions,
  );
