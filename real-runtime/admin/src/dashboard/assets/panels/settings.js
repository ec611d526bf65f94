// Run-time limits, configuration reloads and test alerts.

import { send } from "../api.js";
import { openForm, withWarnings } from "../dialog.js";
import { make, sentence } from "../dom.js";
import { textField } from "../fields.js";
import { Listing } from "../listing.js";
import { adminButton } from "../login.js";
import { count } from "../numbers.js";
import { actionColumn } from "../tables.js";
import { testAlert } from "./destinations.js";

/** The style and description of each effect of a changed option. */
const EFFECTS = {
  applied: ["good", "took effect"],
  needs_restart: ["caution", "needs a restart"],
  overridden: ["caution", "is overridden by the cluster's limit"],
  failed: ["error", "failed; the old value stays in effect"],
};

export const settingsPanel = panel =>
  new Listing(panel, {
    path: "limits",
    noun: ["run-time limit", "run-time limits"],
    key: limit => limit.name,
    tools: [adminButton("Reload configuration", reload), adminButton("Send test alert", testAlert)],
    remark: () => "A limit that is set here applies on all nodes, and overrides their configuration files.",
    columns: [
      { name: "Limit", cell: limit => make("code", limit.name) },
      { name: "Value", cell: limit => limitText(limit.value) },
      { name: "Set in", priority: 2, cell: limit => (limit.source === "file" ? "configuration file" : "cluster") },
      actionColumn(limit => [adminButton("Change", () => changeLimit(limit))]),
    ],
  });

const limitText = value => (value ? count(value) : "no limit");

const changeLimit = ({ name, value, source, file_value }) =>
  openForm({
    title: "Change the limit",
    text: [make("code", name), " changes on all nodes."],
    fields: [
      textField("value", "Value", {
        type: "number",
        min: 0,
        value: source === "cluster" ? value : null,
        hint: `0 means no limit. If empty, each node uses its own configuration (here: ${limitText(file_value)}).`,
      }),
    ],
    submit: "Change limit",
    run: async ({ value }) => {
      const result = await send("PUT", "limits", { body: { name, value: value ? Number(value) : null } });
      return withWarnings(result, `Changed ${name}.`);
    },
  });

const reload = () =>
  openForm({
    title: "Reload the configuration",
    text: "Every node reads its configuration, password and certificate files again. Clients that lose access are disconnected.",
    submit: "Reload",
    staysOpen: true,
    run: async () => (await send("POST", "config/reload")).nodes.map(reloadResult),
  });

function reloadResult({ node, changes, reloaded, errors, warnings }) {
  const changed = changes.map(({ option, effect }) => {
    const [style, text] = EFFECTS[effect];
    return make("p", make("code", option), " ", make("span", { class: style }, text));
  });
  return make(
    "section",
    make("h3", `Node ${node}`),
    ...changed,
    !changes.length && !errors.length && make("p", "No option has changed."),
    ...[...errors, ...warnings].map(text => make("p", { class: "error" }, sentence(text))),
    reloaded.length > 0 && make("p", { class: "remark" }, `Reloaded: ${reloaded.join(", ")}.`),
  );
}
