// Which columns the lists of clients, sessions and topics have.

import { foreign, make } from "./dom.js";
import { bytes, count, lasting } from "./numbers.js";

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
          { name: "Client", sort: "", cell: row => foreign(row.client) },
          { name: "Node", cell: row => `${row.node}` },
          { name: "User", cell: row => (row.user ? foreign(row.user) : null) },
          { name: "Address", cell: row => foreign(row.address) },
          { name: "MQTT", cell: row => row.protocol },
          { name: "Connected", sort: "connected_s", look: NUMBER, cell: row => lasting(row.connected_s) },
          {
            name: "Subscriptions",
            sort: "subscriptions",
            look: NUMBER,
            cell: row => count(row.subscriptions),
          },
          {
            name: "Received",
            title: "messages from the client",
            sort: "messages_received",
            look: NUMBER,
            cell: row => count(row.messages_received),
          },
          {
            name: "Sent",
            title: "messages to the client",
            sort: "messages_sent",
            look: NUMBER,
            cell: row => count(row.messages_sent),
          },
          {
            name: "Waiting",
            title: "bytes that the client has not taken yet",
            sort: "bytes_waiting",
            look: NUMBER,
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
          { name: "Client", cell: row => foreign(row.client) },
          { name: "User", cell: row => (row.user ? foreign(row.user) : null) },
          // Without a shard its leader did not answer, and the rest is not known either.
          { name: "Shard", cell: row => (row.shard === null ? null : `${row.shard}`) },
          {
            name: "Connected to",
            cell: row => {
              if (row.shard === null) return null;
              return row.connected_to === null ? "away" : `node ${row.connected_to}`;
            },
          },
          { name: "Queued", look: NUMBER, cell: row => count(row.messages) },
          { name: "Size", look: NUMBER, cell: row => bytes(row.bytes) },
          { name: "Subscriptions", look: NUMBER, cell: row => count(row.subscriptions) },
          {
            name: "Expires",
            look: NUMBER,
            cell: row => (row.expires_in_s === null ? null : `in ${lasting(row.expires_in_s)}`),
          },
        ],
      },
    ],
  },
  topics: {
    path: "topics",
    hint: "Search topics, also $SYS",
    tables: [
      {
        rows: "retained",
        total: "retained_total",
        what: "retained messages",
        caption: "Retained messages",
        columns: [
          { name: "Topic", cell: row => foreign(row.topic) },
          { name: "Message", cell: row => (row.text === null ? null : foreign(row.text)) },
          { name: "Size", look: NUMBER, cell: row => bytes(row.bytes) },
          { name: "Publisher", cell: row => (row.publisher ? foreign(row.publisher) : null) },
          tracing(row => ({ topic: row.topic }), trace),
        ],
      },
      {
        rows: "subscriptions",
        total: "subscriptions_total",
        what: "filters",
        caption: "Subscriptions",
        columns: [
          { name: "Filter", cell: row => foreign(row.filter) },
          { name: "Subscribers", look: NUMBER, cell: row => count(row.subscribers) },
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
        title: "Show its packets as they come",
        click: () => trace(what),
      },
      "Trace",
    );
  },
});
