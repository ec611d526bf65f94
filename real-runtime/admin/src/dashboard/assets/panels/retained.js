// The retained messages.

import { fetchJson, send } from "../api.js";
import { InputError, openDetails, openForm, withWarnings } from "../dialog.js";
import { make, untrusted, untrustedBlock, untrustedName } from "../dom.js";
import { textField } from "../fields.js";
import { Listing } from "../listing.js";
import { adminButton } from "../login.js";
import { ago, bytes, count, moment, plural } from "../numbers.js";
import { actionColumn, age, button, link, NUMBER, optional, properties } from "../tables.js";
import { publish } from "./publish.js";

/** The longest payload that is shown in full. Truncating longer ones keeps the layout fast. */
const PAYLOAD_CHARS_MAX = 100000;

/** The column of a stored message's age. Messages that older versions stored have none. */
export const ARRIVED = { name: "Arrived", attributes: NUMBER, cell: message => age(message.age_s, message.arrived_ms) };

/** `trace({ topic })` starts a trace. */
export const retainedPanel = (panel, trace) =>
  new Listing(panel, {
    path: "retained",
    noun: ["message", "messages"],
    key: message => message.topic,
    searches: { search: "Search topics", filter: "Filter, such as $SYS/#" },
    tools: [adminButton("Publish", () => publish()), adminButton("Delete by filter", deleteByFilter)],
    empty: "There are no retained messages.",
    columns: [
      { name: "Topic", cell: ({ topic }) => link(topic, () => showMessage(topic, trace)) },
      { name: "Payload", cell: payloadPreview },
      ARRIVED,
      { name: "Size", priority: 2, attributes: NUMBER, cell: message => bytes(message.bytes) },
      { ...actionColumn(({ topic }) => [adminButton("Delete", () => deleteMessage(topic))]), priority: 2 },
    ],
  });

/** The start of a message's payload, for a table cell. */
export function payloadPreview({ text, payload_base64, is_truncated }) {
  if (text !== null) return untrusted(is_truncated ? `${text}…` : text);
  return make("i", payload_base64 === null ? "not shown" : "binary");
}

const showMessage = (topic, trace) =>
  openDetails("Retained message", async () => {
    const message = await fetchJson("retained/message", { topic });
    return {
      content: [
        untrustedName(topic),
        properties({
          Publisher: optional(message.publisher || null),
          Arrived: message.arrived_ms ? `${moment(message.arrived_ms)} (${ago(message.age_s)})` : "unknown",
          QoS: `${message.qos}`,
          Size: bytes(message.bytes),
        }),
        payloadSection(message),
      ],
      actions: [button("Trace", () => trace({ topic })), adminButton("Delete", () => deleteMessage(topic))],
    };
  });

function payloadSection({ text, payload_base64, is_truncated }) {
  const payload = text ?? payload_base64;
  if (payload === null) return make("p", "The payload is protected or binary. Log in with the admin token to see it.");
  const notes = [text === null && "base64", (is_truncated || payload.length > PAYLOAD_CHARS_MAX) && "truncated"];
  const title = make("h3", ["Payload", ...notes.filter(Boolean)].join(", "));
  return make("section", title, untrustedBlock(payload.slice(0, PAYLOAD_CHARS_MAX)));
}

async function deleteMatching(filter) {
  const { deleted, remaining } = await send("DELETE", "retained", { query: { filter } });
  const warnings = remaining ? [`${count(remaining)} more match the filter; repeat the action to delete them`] : [];
  return withWarnings({ warnings }, `Deleted ${plural(deleted, "retained message")}.`);
}

async function countMatching({ filter }) {
  const { total, is_complete } = await fetchJson("retained", { filter, limit: 1 });
  if (total === 0 && is_complete) throw new InputError("no retained message matches this filter");
  return [`This deletes ${is_complete ? "" : "at least "}${plural(total, "retained message")}.`];
}

const deleteMessage = topic =>
  openForm({
    title: "Delete the retained message?",
    text: ["New subscribers of ", untrusted(topic), " no longer receive it. Current subscribers receive an empty message."],
    submit: "Delete message",
    isDestructive: true,
    run: () => deleteMatching(topic),
  });

const deleteByFilter = () =>
  openForm({
    title: "Delete retained messages",
    text: "This deletes every retained message that matches the filter, and cannot be undone. Current subscribers receive empty messages.",
    fields: [textField("filter", "Topic filter", { required: true, placeholder: "lab/room1/#" })],
    submit: "Delete messages",
    isDestructive: true,
    preview: countMatching,
    run: ({ filter }) => deleteMatching(filter),
  });
