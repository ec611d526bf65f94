// The Alerts view: the rules for values and silence, the destinations, and the alerts that have fired or were resolved.

import { make, untrusted } from "../dom.js";
import { Listing } from "../listing.js";
import { moment, withLocalTimes } from "../numbers.js";
import { badge, WRAP } from "../tables.js";
import { alertDestinations } from "./destinations.js";
import { silenceRules } from "./silence.js";
import { valueRules } from "./values.js";

/** @type {import("../tables.js").Column<import("quorate-api").Schemas["AlertRecord"]>[]} */
const COLUMNS = [
  { name: "Time", cell: record => moment(record.time_ms) },
  {
    name: "State",
    cell: ({ state }) => (state === "over" ? badge("good", "resolved") : badge("error", "fired")),
  },
  { name: "Alert", cell: record => make("code", record.alert) },
  { name: "Text", attributes: WRAP, cell: record => make("span", untrusted(withLocalTimes(record.text ?? ""), Infinity)) },
  { name: "Reporter", priority: 2, cell: record => `node ${record.node}` },
];

/** @param {HTMLElement} panel */
export function alertsPanel(panel) {
  const rules = [valueRules(panel), silenceRules(panel)];
  const destinations = alertDestinations(panel);
  const history = new Listing(panel, {
    path: "alerts/history",
    layout: "stacked",
    noun: ["past notification", "past notifications"],
    searches: { search: "Search the alert history" },
    key: record => `${record.node} ${record.sequence}`,
    empty: "No alert has fired yet.",
    columns: COLUMNS,
  });
  return { refresh: (live = "off") => Promise.all([...rules, destinations, history].map(list => list.refresh(live))) };
}
