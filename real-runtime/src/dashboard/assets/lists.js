// The columns of the client, session and topic lists.

import { untrusted, make } from "./dom.js";
import { bytes, count, duration } from "./numbers.js";

const NUMBER = { class: "number" };

/** The lists by the name of their tab. `trace({ client } or { topic })` begins a trace. */
export const lists = trace => ({
  clients: {
    path: "clients",
    hint: "Search clients",
    tables: [
      {
        rows: "clients",
        total: "total",
        what: "connected",
        columns: [
          { name: "Client", sort: "", cell: row => untrusted(row.client) },
          { name: "Node", cell: row => `${row.node}` },
          { name: "User", cell: row => (row.user ? untrusted(row.user) : null) },
          { name: "Address", cell: row => untrusted(row.address) },
          { name: "MQTT", cell: row => row.protocol },
          { name: "Connected", sort: "connected_s", attributes: NUMBER, cell: row => duration(row.connected_s) },
          {
            name: "Subscriptions",
            sort: "subscriptions",
            attributes: NUMBER,
            cell: row => count(row.subscriptions),
          },
          {
            name: "Received",
            title: "messages from the client",
            sort: "messages_received",
            attributes: NUMBER,
            cell: row => count(row.messages_received),
          },
          {
            name: "Sent",
            title: "messages to the client",
            sort: "messages_sent",
            attributes: NUMBER,
            cell: row => count(row.messages_sent),
          },
          {
            name: "Unsent",
            title: "bytes buffered for the client and not yet written to its socket",
            sort: "bytes_waiting",
            attributes: NUMBER,
            cell: row => bytes(row.bytes_waiting),
          },
          tracing(row => ({ client: row.client }), trace),
        ],
      },
    ],
  },
  sessions: {
    path: "sessions",
    hint: "Search sessions",
    tables: [
      {
        rows: "sessions",
        total: "total",
        what: "sessions, longest queues first",
        columns: [
          { name: "Client", cell: row => untrusted(row.client) },
          { name: "User", cell: row => (row.user ? untrusted(row.user) : null) },
          // `shard` is null if the home shard's leader did not respond. `connected_to` is then unknown too.
          { name: "Shard", cell: row => (row.shard === null ? null : `${row.shard}`) },
          {
            name: "Connected to",
            cell: row => {
              if (row.shard === null) return null;
              return row.connected_to === null ? "offline" : `node ${row.connected_to}`;
            },
          },
          { name: "Queued", attributes: NUMBER, cell: row => count(row.messages) },
          { name: "Size", attributes: NUMBER, cell: row => bytes(row.bytes) },
          { name: "Subscriptions", attributes: NUMBER, cell: row => count(row.subscriptions) },
          {
            name: "Expires",
            attributes: NUMBER,
            cell: row => (row.expires_in_s === null ? null : `in ${duration(row.expires_in_s)}`),
          },
        ],
      },
    ],
  },
  topics: {
    path: "topics",
    hint: "Search topics, including $SYS",
    tables: [
      {
        rows: "retained",
        total: "retained_total",
        what: "retained messages",
        caption: "Retained messages",
        columns: [
          { name: "Topic", cell: row => untrusted(row.topic) },
          { name: "Message", cell: row => (row.text === null ? null : untrusted(row.text)) },
          { name: "Size", attributes: NUMBER, cell: row => bytes(row.bytes) },
          { name: "Publisher", cell: row => (row.publisher ? untrusted(row.publisher) : null) },
          tracing(row => ({ topic: row.topic }), trace),
        ],
      },
      {
        rows: "subscriptions",
        total: "subscriptions_total",
        what: "filters",
        caption: "Subscriptions",
        columns: [
          { name: "Filter", cell: row => untrusted(row.filter) },
          { name: "Subscribers", attributes: NUMBER, cell: row => count(row.subscribers) },
          tracing(row => ({ topic: row.filter }), trace),
        ],
      },
    ],
  },
});

const tracing = (subject, trace) => ({
  name: "Packets",
  cell: row => {
    const what = subject(row);
    const key = Object.entries(what).join();
    return make(
      "button",
      {
        type: "button",
        class: "small",
        "data-key": key,
        title: "Start a live packet trace",
        click: () => trace(what),
      },
      "Trace",
    );
  },
});
