// The value rules, which raise an alert when the archived value of a topic is out of range or unreadable.

import { fetchJson, send } from "../api.js";
import { formatLink } from "../archive/link.js";
import { InputError, openForm, withWarnings } from "../dialog.js";
import { make, sentence, untrusted } from "../dom.js";
import { fieldRow, selectField, textArea, textField } from "../fields.js";
import { Listing } from "../listing.js";
import { adminButton } from "../login.js";
import { ago, count, plural } from "../numbers.js";
import { actionColumn, badge, optional, table, WRAP } from "../tables.js";
import { matches } from "../toolbar.js";
import { describePause, splitPause, UNITS } from "./silence.js";

/**
 * @typedef {import("quorate-api").Schemas["ValueRule"]} Rule
 * @typedef {import("quorate-api").Schemas["ValueRuleStatus"]} Status
 * @typedef {import("quorate-api").Schemas["CurrentValue"]} Value
 */

const DEFAULT_DURATION_S = 300;
/** The number of alerting topics that a row links to their plots. */
const LINKS_MAX = 10;
const STATES = {
  out_of_range: () => badge("error", "out of range"),
  unreadable: () => badge("caution", "unreadable"),
  in_range: () => badge("good", "in range"),
};

/** @type {import("../tables.js").Column<Value>[]} */
const PREVIEW_COLUMNS = [
  { name: "Topic", cell: value => untrusted(value.topic) },
  { name: "Value", cell: value => optional(value.value) },
  { name: "State", cell: value => STATES[value.state]() },
  { name: "Age", priority: 2, cell: value => ago(value.age_s) },
];

/** @param {HTMLElement} panel */
export function valueRules(panel) {
  /** @type {import("../tables.js").Column<Status>[]} */
  const columns = [
    { name: "Topic filter", cell: ({ rule }) => untrusted(rule.filter) },
    { name: "Except", cell: ({ rule }) => optional(rule.except?.join(", ") || null) },
    { name: "Field", cell: ({ rule }) => (rule.field ? untrusted(rule.field) : "whole payload") },
    { name: "Alert if", cell: ({ limit }) => untrusted(limit) },
    { name: "For", cell: ({ rule }) => (rule.for_s ? describePause(rule.for_s) : "at once") },
    { name: "Alerts", attributes: WRAP, cell: alertingTopics },
    actionColumn((/** @type {Status} */ { rule }) => [
      adminButton("Change", () => setValueRule(rule, true)),
      adminButton("Remove", () => removeRule(rule)),
    ]),
  ];
  return new Listing(panel, {
    path: "value-rules",
    load: async ({ search = "" }) => {
      const all = await fetchJson("value-rules");
      const items = all.items.filter(({ rule }) => matches(`${rule.filter} ${rule.field}`, search));
      return { ...all, items, total: items.length };
    },
    layout: "cards",
    noun: ["value rule", "value rules"],
    key: ({ rule }) => JSON.stringify([rule.filter, rule.field]),
    tools: [adminButton("Add value rule", () => setValueRule({ filter: "" }))],
    empty: "There are no value rules, so a freezer that warms up raises no alert.",
    columns,
  });
}

/**
 * Opens the form for a rule. The first submission shows the current values of its topics.
 * @param {Rule} rule the initial values
 * @param {boolean} exists
 */
export function setValueRule(rule, exists = false) {
  const { amount, unit } = splitPause(rule.for_s ?? DEFAULT_DURATION_S);
  const exclusions = textArea("except", "Except", { rows: 2, hint: "One filter on each line, such as lab/+/status." });
  exclusions.querySelector("textarea")?.append(rule.except?.join("\n") ?? "");
  /** @type {(hint: string) => object} the attributes of a field that identifies the rule */
  const naming = hint => (exists ? { readonly: true } : { hint });
  // A numeric keyboard may lack the minus sign.
  const limits = [textField("above", "Above", { value: rule.above }), textField("below", "Below", { value: rule.below })];
  openForm({
    title: exists ? "Change the value rule" : "Add a value rule",
    text: "An alert names each matching topic whose value is out of range or unreadable for this long.",
    fields: [
      textField("filter", "Topic filter", { required: true, value: rule.filter, ...naming("For example lab/+/freezer.") }),
      textField("field", "Field", { value: rule.field, ...naming("Such as celsius, or empty for the whole payload.") }),
      fieldRow(...limits, textField("limit_unit", "Unit of the limits", { value: rule.unit, placeholder: "optional" })),
      textField("is", "Or in the state", { value: rule.is, placeholder: "such as OPEN" }),
      fieldRow(
        textField("amount", "For", { type: "number", required: true, min: 0, value: amount }),
        selectField("unit", "Unit", UNITS.map(({ seconds, name }) => [seconds, `${name}s`]), amount ? unit.seconds : 60),
      ),
      exclusions,
    ],
    submit: "Save rule",
    preview: async values => {
      const body = ruleOf(values);
      const preview = await send("POST", "value-rules/preview", { body });
      const silence = await fetchJson("silence/rules");
      const isWatched = silence.items.some(({ filter }) => filter === body.filter);
      return describePreview(preview, isWatched);
    },
    run: async values => {
      const result = await send("PUT", "value-rules", { body: ruleOf(values) });
      return withWarnings(result, "Watching the values of ", untrusted(values.filter), ".");
    },
  });
}

/**
 * @param {Record<string, string>} values of the form
 * @returns {Rule}
 */
function ruleOf({ filter, field, above, below, limit_unit, is, amount, unit, except }) {
  const [upper, lower] = [above, below].map(text => (text.trim() ? Number(text.replace("−", "-")) : null));
  if (![upper, lower].every(limit => Number.isFinite(limit ?? 0)))
    throw new InputError("a limit must be a number, such as -70.5");
  if ((upper === null && lower === null) === !is.trim()) throw new InputError("give either a limit or a state");
  const rule = { filter, field, above: upper, below: lower, unit: limit_unit.trim(), is: is.trim() || null };
  return { ...rule, for_s: Number(amount) * Number(unit), except: except.split(/\r?\n/).filter(line => line.trim()) };
}

/**
 * @param {import("quorate-api").Schemas["ValuePreview"]} preview
 * @param {boolean} hasSilenceRule
 */
function describePreview({ total, checked, out_of_range, unreadable, topics, warnings }, hasSilenceRule) {
  const among = checked < total ? ` among the first ${count(checked)}` : "";
  const bad = `${count(out_of_range)} out of range and ${count(unreadable)} unreadable`;
  const summary = `${plural(total, "matching topic")}: ${bad}${among}.`;
  const silence = hasSilenceRule ? [] : ["a sensor that stops publishing raises an alert only with a silence rule"];
  return [
    ...(total ? [make("p", summary), table("Current values", PREVIEW_COLUMNS, topics)] : []),
    ...[...warnings, ...silence].map(warning => make("p", { class: "caution" }, sentence(warning))),
  ];
}

/** @param {Rule} rule */
const removeRule = ({ filter, field = "" }) =>
  openForm({
    title: "Remove the value rule?",
    text: ["Its alerts for ", untrusted(filter), " are then resolved. A silence rule with this filter remains."],
    submit: "Remove rule",
    isDestructive: true,
    run: async () => {
      // An empty field must be sent, because a missing one selects all rules with this filter.
      const query = /** @type {{ filter: string }} */ (/** @type {unknown} */ (new URLSearchParams({ filter, field })));
      return withWarnings(await send("DELETE", "value-rules", { query }), "Removed the value rule.");
    },
  });

/** @param {Status} status */
function alertingTopics({ rule, is_archived, out_of_range, unreadable }) {
  if (!is_archived) return make("span", { class: "error" }, "checks nothing: its topics are not archived");
  const alerts = [
    ...out_of_range.map(topic => ({ topic, state: STATES.out_of_range })),
    ...unreadable.map(topic => ({ topic, state: STATES.unreadable })),
  ];
  if (!alerts.length) return make("span", { class: "soft" }, "none");
  const lines = alerts.slice(0, LINKS_MAX).map(({ topic, state }) => {
    const href = formatLink({ sources: [{ topic, field: rule.field ?? "" }], times: { range: "recent" } });
    return make("div", make("a", { href, title: "Show the plot" }, untrusted(topic)), " ", state());
  });
  return make("div", ...lines, alerts.length > LINKS_MAX && `and ${count(alerts.length - LINKS_MAX)} more`);
}
