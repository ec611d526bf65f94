// The form that publishes a message.

import { send } from "../api.js";
import { openForm } from "../dialog.js";
import { untrusted } from "../dom.js";
import { checkbox, fieldRow, selectField, textArea, textField } from "../fields.js";

/** @param {string} [topic] the initial topic */
export const publish = topic =>
  openForm({
    title: "Publish a message",
    text: "Subscribers receive the message. The topic tree shows only the messages of clients and bridges.",
    fields: [
      textField("topic", "Topic", { required: true, value: topic }),
      textArea("payload", "Payload"),
      fieldRow(
        selectField("encoding", "Payload encoding", [["text", "text"], ["base64", "base64"]]),
        selectField("qos", "QoS", [[0, "0: at most once"], [1, "1: at least once"], [2, "2: exactly once"]]),
      ),
      checkbox("retain", "Retain, replacing the topic's retained message"),
    ],
    submit: "Publish",
    run: async ({ topic, payload, encoding, qos, retain }) => {
      const content = encoding === "base64" ? { payload_base64: payload.replace(/\s/g, "") } : { payload };
      const body = { topic, ...content, qos: Number(qos), retain: Boolean(retain) };
      await send("POST", "publish", { body });
      return ["Published to ", untrusted(topic), "."];
    },
  });
