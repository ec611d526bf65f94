// The users who log in with a password.

import { fetchJson, send } from "../api.js";
import { openForm, withWarnings } from "../dialog.js";
import { make, untrusted } from "../dom.js";
import { checkbox, textField } from "../fields.js";
import { Listing } from "../listing.js";
import { adminButton } from "../login.js";
import { plural } from "../numbers.js";
import { actionColumn, age, optional } from "../tables.js";
import { messagesOfUser } from "./queued.js";

export function usersPanel(panel) {
  const listing = new Listing(panel, {
    path: "users",
    load: ({ state, ...query }) => (state ? unusedUsers(query) : fetchJson("users", { ...query, logins: true })),
    choices: { state: { All: "", "No known login": "unused" } },
    layout: "cards",
    noun: ["user", "users"],
    key: user => user.name,
    tools: [adminButton("Add user", () => addUser(listing.page?.passwords_required))],
    empty: "There are no users.",
    remark: page => (page.passwords_required ? "" : "This node does not check passwords."),
    columns: [
      { name: "User", cell: user => untrusted(user.name) },
      { name: "Last login", cell: lastLogin },
      { name: "As client", priority: 3, cell: user => optional(user.last_login?.detail) },
      { name: "Stored in", priority: 2, cell: source },
      { name: "Method", priority: 3, cell: user => (user.is_removed || !user.source ? null : user.scram ? "password or SCRAM" : "password") },
      actionColumn(user =>
        user.is_removed
          ? []
          : [adminButton("Change password", () => changePassword(user)), adminButton("Remove", () => removeUser(user))],
      ),
    ],
  });
  const command = make("code", "quorate users import devices.csv");
  panel.append(make("p", { class: "remark" }, "To add many users from a spreadsheet, run ", command, "."));
  return listing;
}

/** A page of the users without a recorded login. Its rows have only names. */
async function unusedUsers(query) {
  const [page, all] = await Promise.all([fetchJson("users/unused", query), fetchJson("users", { limit: 1 })]);
  return { ...page, passwords_required: all.passwords_required, items: page.items.map(name => ({ name })) };
}

function lastLogin({ last_login, is_removed }) {
  if (last_login) return age(last_login.age_s, last_login.time_ms);
  return is_removed ? null : make("span", { class: "caution" }, "none known");
}

function source({ source, is_removed, overrides_file }) {
  if (!source) return null;
  if (is_removed) return "removed; the password file's entry has no effect";
  if (source === "file") return "password file";
  return overrides_file ? "cluster, overriding the password file" : "cluster";
}

const passwordField = label =>
  textField("password", label, { type: "password", autocomplete: "new-password", required: true });

const addUser = arePasswordsRequired =>
  openForm({
    title: "Add a user",
    text: arePasswordsRequired
      ? "The user can log in at every node."
      : "The first user turns password checks on permanently. Clients without a valid password may lose access.",
    fields: [
      textField("name", "Name", { required: true }),
      passwordField("Password"),
      checkbox("scram", "Also allow login with SCRAM-SHA-256"),
    ],
    submit: "Add user",
    isDestructive: !arePasswordsRequired,
    run: async ({ name, password, scram }) => {
      const result = await send("POST", "users", { body: { name, password, scram: Boolean(scram) } });
      return withWarnings(result, "Added the user ", untrusted(name), ".");
    },
  });

const changePassword = ({ name }) =>
  openForm({
    title: "Change the password",
    text: ["This ends all connections of ", untrusted(name), "."],
    fields: [passwordField("New password")],
    submit: "Change password",
    isDestructive: true,
    run: async ({ password }) => {
      const result = await send("PUT", "user/password", { body: { name, password } });
      return withWarnings(result, "Changed the password of ", untrusted(name), ".");
    },
  });

const removeUser = async ({ name }) =>
  openForm({
    title: "Remove the user?",
    text: ["This ends all connections of ", untrusted(name), `, and deletes the user's sessions with ${await messagesOfUser(name)}.`],
    submit: "Remove user",
    isDestructive: true,
    run: async () => {
      const result = await send("DELETE", "user", { query: { name } });
      const messages = typeof result.deleted_messages === "number" ? ` with ${plural(result.deleted_messages, "queued message")}` : "";
      const sessions = result.deleted_sessions ? ` and ${plural(result.deleted_sessions, "session")}${messages}` : "";
      return withWarnings(result, "Removed the user ", untrusted(name), `${sessions}.`);
    },
  });
