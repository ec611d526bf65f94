// The access rules, in the order of evaluation.

import { fetchJson, send } from "../api.js";
import { openForm, withWarnings } from "../dialog.js";
import { make, sentence, untrusted } from "../dom.js";
import { fieldRow, selectField, textField } from "../fields.js";
import { Listing } from "../listing.js";
import { adminButton } from "../login.js";
import { actionColumn, button } from "../tables.js";
import { queuedMessages } from "./queued.js";

const ACTIONS = { all: "publish and subscribe", publish: "publish", subscribe: "subscribe" };

export function rulesPanel(panel) {
  const listing = new Listing(panel, {
    path: "acl",
    layout: "cards",
    noun: ["access rule", "access rules"],
    key: rule => rule.id,
    tools: [button("Test access", testAccess), adminButton("Add rule", () => addRule(listing.page?.default))],
    empty: "There are no access rules.",
    remark: page =>
      page.default === "allow"
        ? "Without rules, every client may publish and subscribe to every topic."
        : "The first matching rule decides. If no rule matches, access is denied.",
    columns: [
      { name: "Position", cell: rule => `${rule.position}` },
      { name: "Access", cell: rule => make("b", { class: rule.access === "allow" ? "good" : "error" }, rule.access) },
      { name: "Action", cell: rule => rule.action },
      { name: "Topic filter", cell: rule => untrusted(rule.filter) },
      { name: "User", cell: rule => (rule.anonymous ? make("i", "anonymous") : pattern(rule.user)) },
      { name: "Client", cell: rule => pattern(rule.client) },
      actionColumn(rule => [
        rule.id === null ? make("small", "in the file") : adminButton("Remove", () => removeRule(rule)),
      ]),
    ],
  });
  return listing;
}

const pattern = text => (text === null ? make("i", "any") : untrusted(text));

/** A rule as a phrase, such as "allow publish on a/# for user b". */
function describe({ access, action, filter, user, anonymous, client }) {
  const users = anonymous ? ["anonymous clients"] : user === null ? ["all users"] : ["user ", untrusted(user)];
  const clients = client === null ? [] : [" with the client identifier ", untrusted(client)];
  return [`${access} ${ACTIONS[action]} on `, untrusted(filter), " for ", ...users, ...clients];
}

const addRule = defaultAccess =>
  openForm({
    title: "Add an access rule",
    text:
      defaultAccess === "deny"
        ? "The rule also applies to connected clients."
        : "From the first rule on, everything that no rule allows is denied, also to connected clients.",
    fields: [
      fieldRow(
        selectField("access", "Access", [["allow", "allow"], ["deny", "deny"]]),
        selectField("action", "Action", Object.entries(ACTIONS)),
      ),
      textField("filter", "Topic filter", { required: true, hint: "%u is the user name, and %c the client identifier" }),
      fieldRow(
        textField("user", "User", { placeholder: "any", hint: "* matches any text" }),
        textField("client", "Client identifier", { placeholder: "any" }),
      ),
      fieldRow(
        selectField("anonymous", "Applies to", [["", "all clients"], ["false", "authenticated clients"], ["true", "anonymous clients"]]),
        textField("position", "Position", { type: "number", min: 1, placeholder: "last" }),
      ),
    ],
    submit: "Add rule",
    isDestructive: defaultAccess !== "deny",
    preview: async ({ access }) => (access === "deny" ? lockoutWarning() : []),
    run: async ({ user, client, anonymous, position, ...rule }) => {
      const body = {
        ...rule,
        user: user || null,
        client: client || null,
        anonymous: anonymous ? anonymous === "true" : null,
        position: position ? Number(position) : null,
      };
      return withWarnings(await send("POST", "acl", { body }), "Added the rule.");
    },
  });

/**
 * Warns if a change leaves no allow rule. The list on the page may be filtered or out of date.
 * @param {number} [removedId]
 */
async function lockoutWarning(removedId) {
  const rules = await fetchJson("acl", { limit: 1000 }).catch(() => null);
  if (!rules || rules.next_cursor || rules.items.some(rule => rule.id !== removedId && rule.access === "allow")) return [];
  const text = ` This leaves no allow rule. Until you add one, all access is denied, which locks ${await queuedMessages()}.`;
  return [make("span", { class: "caution" }, text)];
}

const removeRule = async rule =>
  openForm({
    title: "Remove the rule?",
    text: ["The rule is: ", ...describe(rule), ". Its removal also applies to connected clients.", ...(await lockoutWarning(rule.id))],
    submit: "Remove rule",
    isDestructive: true,
    run: async () => withWarnings(await send("DELETE", "acl", { query: { id: rule.id } }), "Removed the rule."),
  });

const testAccess = () =>
  openForm({
    title: "Test access",
    text: "Shows which rule decides for a client and a topic.",
    fields: [
      textField("topic", "Topic or topic filter", { required: true }),
      fieldRow(textField("user", "User", { placeholder: "anonymous" }), textField("client", "Client identifier")),
    ],
    submit: "Test",
    staysOpen: true,
    run: async query => {
      const { publish, subscribe, warnings } = await fetchJson("acl/test", query);
      return [
        ...(publish ? [decision("Publish", publish)] : []),
        decision("Subscribe", subscribe),
        ...warnings.map(warning => make("p", { class: "caution" }, sentence(warning))),
      ];
    },
  });

const decision = (action, { allowed, rule }) =>
  make(
    "p",
    make("b", { class: allowed ? "good" : "error" }, `${action} is ${allowed ? "allowed" : "denied"}`),
    ...(rule ? [` by rule ${rule.position}: `, ...describe(rule), "."] : [", because no rule matches."]),
  );
