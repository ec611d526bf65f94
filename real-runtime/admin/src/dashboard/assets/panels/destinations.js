// The destinations of alerts, and the alert that tests them.

import { send } from "../api.js";
import { openForm } from "../dialog.js";
import { make, sentence, untrusted } from "../dom.js";
import { Listing } from "../listing.js";
import { adminButton } from "../login.js";
import { table, WRAP } from "../tables.js";

/** @typedef {{ destination: string, error?: string | null }} TestResult */

const NONE = "Alerts are sent nowhere. Add a webhook or an e-mail address with: quorate alerts destinations set";

/** @type {import("../tables.js").Column<import("quorate-api").Schemas["AlertDestination"]>[]} */
const COLUMNS = [
  { name: "Destination", cell: destination => untrusted(destination.name) },
  { name: "Sends to", cell: destination => untrusted(destination.target) },
  { name: "Set in", cell: ({ source }) => (source === "file" ? "configuration file" : "cluster") },
];

/** @param {HTMLElement} panel */
export const alertDestinations = panel =>
  new Listing(panel, {
    path: "alerts/destinations",
    layout: "cards",
    noun: ["destination", "destinations"],
    key: destination => destination.name,
    tools: [adminButton("Send test alert", testAlert)],
    empty: NONE,
    columns: COLUMNS,
  });

export const testAlert = () =>
  openForm({
    title: "Send a test alert",
    text: "This node sends one alert to each of its webhooks and e-mail recipients.",
    submit: "Send",
    staysOpen: true,
    run: async () => {
      /** @type {{ results: TestResult[] }} */
      const { results } = await send("POST", "alerts/test");
      if (!results.length) return make("p", NONE);
      /** @param {TestResult} result */
      const outcome = ({ error }) => make("span", { class: error ? "error" : "good" }, error ? sentence(error) : "delivered");
      /** @type {import("../tables.js").Column<TestResult>[]} */
      const columns = [
        { name: "Destination", cell: result => make("code", result.destination) },
        { name: "Result", attributes: WRAP, cell: outcome },
      ];
      return table("Destinations", columns, results);
    },
  });
