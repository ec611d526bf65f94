// The silence rules, which raise an alert when a topic has no message for too long.

import { fetchJson, send } from "../api.js";
import { openForm, withWarnings } from "../dialog.js";
import { make, untrusted } from "../dom.js";
import { fieldRow, selectField, textArea, textField } from "../fields.js";
import { Listing } from "../listing.js";
import { adminButton } from "../login.js";
import { count, plural } from "../numbers.js";
import { actionColumn, NUMBER } from "../tables.js";
import { matches } from "../toolbar.js";

/** @typedef {import("quorate-api").Schemas["SilenceRuleStatus"]} Rule */

const DEFAULT_PAUSE_S = 600;
export const UNITS = [
  { seconds: 1, name: "second" },
  { seconds: 60, name: "minute" },
  { seconds: 3600, name: "hour" },
  { seconds: 86400, name: "day" },
];

/** @param {HTMLElement} panel */
export function silenceRules(panel) {
  /** @type {import("../tables.js").Column<Rule>[]} */
  const columns = [
    { name: "Topic filter", cell: rule => untrusted(rule.filter) },
    { name: "Except", cell: rule => untrusted(rule.except?.join(", ") ?? "") },
    { name: "Alert after", cell: rule => describePause(rule.after_s) },
    { name: "Topics", attributes: NUMBER, cell: rule => count(rule.topics) },
    { name: "Silent", attributes: NUMBER, cell: silentTopics },
    actionColumn((/** @type {Rule} */ rule) => [
      adminButton("Change", () => setSilenceRule(rule.filter, rule.after_s, rule.except)),
      adminButton("Remove", () => removeRule(rule)),
    ]),
  ];
  return new Listing(panel, {
    path: "silence/rules",
    load: async ({ search = "" }) => {
      const all = await fetchJson("silence/rules");
      const items = all.items.filter(rule => matches(rule.filter, search));
      return { ...all, items, total: items.length };
    },
    layout: "cards",
    noun: ["silence rule", "silence rules"],
    key: rule => rule.filter,
    tools: [adminButton("Add silence rule", () => setSilenceRule()), adminButton("Forget topics", forget)],
    empty: "There are no silence rules, so a sensor that stops publishing raises no alert.",
    columns,
  });
}

/**
 * Opens the form for a new rule or, with its current `pause` in seconds, for an existing rule.
 * @param {string} [filter]
 * @param {number} [pause]
 * @param {string[]} [excluded]
 */
export function setSilenceRule(filter, pause, excluded = []) {
  const { amount, unit } = splitPause(pause ?? DEFAULT_PAUSE_S);
  const hint = pause ? null : "For example lab/+/temperature. An earlier rule with this filter is replaced.";
  const exclusions = textArea("except", "Except", { rows: 2, hint: "One filter on each line, such as lab/+/status." });
  exclusions.querySelector("textarea")?.append(excluded.join("\n"));
  openForm({
    title: pause ? "Change the silence rule" : "Add a silence rule",
    text: "An alert names each matching topic that has had no message for this long.",
    fields: [
      textField("filter", "Topic filter", { required: true, readonly: !!pause, value: filter, hint }),
      fieldRow(
        textField("amount", "Alert after", { type: "number", required: true, min: 1, value: amount }),
        selectField("unit", "Unit", UNITS.map(({ seconds, name }) => [seconds, `${name}s`]), unit.seconds),
      ),
      exclusions,
    ],
    submit: "Save rule",
    run: async ({ filter, amount, unit, except: lines }) => {
      const after_s = Number(amount) * Number(unit);
      const except = lines.split(/\r?\n/).filter(line => line.trim());
      const result = await send("PUT", "silence/rules", { body: { filter, except, after_s } });
      const ending = ` for a pause of ${describePause(after_s)}.`;
      return withWarnings(result, "Watching ", untrusted(filter), ending);
    },
  });
}

/** @param {Rule} rule */
const removeRule = ({ filter }) =>
  openForm({
    title: "Remove the silence rule?",
    text: ["A pause on ", untrusted(filter), " then raises no alert, unless another rule matches the topic."],
    submit: "Remove rule",
    isDestructive: true,
    run: async () =>
      withWarnings(await send("DELETE", "silence/rules", { query: { filter } }), "Removed the silence rule."),
  });

const forget = () =>
  openForm({
    title: "Forget the topics of a retired sensor",
    text: "This resolves the alerts of the matching topics. A topic is watched again after its next message.",
    fields: [textField("filter", "Topic filter", { required: true, placeholder: "lab/room1/#" })],
    submit: "Forget topics",
    isDestructive: true,
    run: async ({ filter }) => {
      const { forgotten } = await send("DELETE", "silence/topics", { query: { filter } });
      return `Forgot ${plural(forgotten, "topic")}.`;
    },
  });

/** @param {Rule} rule */
function silentTopics({ topics, silent }) {
  if (!topics) return make("span", { class: "caution" }, "no topic matches");
  return make("span", { class: silent.length ? "error" : "soft" }, count(silent.length));
}

/**
 * Expresses a pause in the largest unit that needs no rounding.
 * @param {number} seconds
 */
export function splitPause(seconds) {
  const unit = UNITS.findLast(unit => seconds % unit.seconds === 0) ?? UNITS[0];
  return { amount: seconds / unit.seconds, unit };
}

/** @param {number} seconds */
export function describePause(seconds) {
  const { amount, unit } = splitPause(seconds);
  return plural(amount, unit.name);
}
