// Logging in and out, and the buttons that need the admin role.

import { fetchJson, RequestError, TokenError, tokens } from "./api.js";
import { VIEW } from "./archive/link.js";
import { readerForm, readerName } from "./archive/reader.js";
import { closeDialogs, InputError, openForm } from "./dialog.js";
import { $, make, readable, sentence, setText } from "./dom.js";
import { textField } from "./fields.js";
import { setHeadline } from "./header.js";

const HINT = "Log in with the admin token to use this action";
const root = document.documentElement; // `data-role` is read by the style sheet

export const isTokenFormOpen = () => !$("token").hidden;

/** Whether an MQTT user has logged in where the other views need a token. */
export const isReaderOnly = () => root.dataset.role === "reader";

/** A button that is disabled without the admin role. */
export const adminButton = (label, click, attributes = {}) =>
  applyRole(make("button", { type: "button", "data-admin": true, click }, attributes, label));

function applyRole(button) {
  button.disabled = root.dataset.role !== "admin";
  button.title = button.disabled ? HINT : "";
  return button;
}

/** Asks the node for the role of the stored token, which changes if the node restarts with another token. */
export async function refreshRole() {
  const token = tokens.get("admin");
  const role = token ? await roleOf(token) : "monitor";
  if (token !== tokens.get("admin")) return; // the user logged in or out meanwhile
  if (role !== "admin") tokens.remove("admin");
  showRole();
}

/** The role that `token` grants, or null. */
async function roleOf(token) {
  try {
    return (await fetchJson("whoami", {}, token)).role;
  } catch (error) {
    if (error instanceof TokenError) return null;
    throw error;
  }
}

export function showRole() {
  if (isReaderOnly()) return setText($("role"), readable(readerName() ?? ""));
  const isAdmin = tokens.get("admin") !== null;
  root.dataset.role = isAdmin ? "admin" : "monitor";
  $("account").hidden = false;
  $("login").hidden = isAdmin;
  const isLoggedIn = isAdmin || tokens.get("monitor") !== null || readerName() !== null;
  $("logout").hidden = !isLoggedIn;
  setText($("login"), isLoggedIn ? "Use admin token" : "Log in");
  setText($("role"), isAdmin ? "Administrator" : isLoggedIn ? "Read-only" : "Read-only. Log in to make changes.");
  document.querySelectorAll("[data-admin]").forEach(applyRole);
}

$("login").addEventListener("click", () =>
  openForm({
    title: "Log in",
    text: [
      "Enter the text of the file ",
      make("code", "admin-token"),
      ". It is in the cluster's directory on the computer that set it up: usually ",
      make("code", "quorate-dev"),
      " for a development cluster, and ",
      make("code", "lab"),
      " for a deployed one. On a node, ",
      make("code", "admin.token_file"),
      " in the configuration names the file. This browser tab keeps the token until you log out or close it.",
    ],
    fields: [textField("token", "Admin token", { type: "password", autocomplete: "current-password", required: true })],
    submit: "Log in",
    run: async ({ token }) => {
      if ((await roleOf(token.trim())) !== "admin") throw new InputError("this is not the node's admin token");
      tokens.set("admin", token.trim());
      showRole();
      return "Logged in as administrator.";
    },
  }),
);

$("logout").addEventListener("click", () => {
  forgetLogins();
  location.reload(); // discards the data on the page, and ends a running trace
});

function forgetLogins() {
  for (const role of ["admin", "monitor", "reader"]) tokens.remove(role);
}

function showReaderOnly() {
  root.dataset.role = "reader";
  delete root.dataset.stale;
  setHeadline("", "History", "", "History – Quorate");
  $("token").hidden = $("login").hidden = true;
  $("picture").hidden = $("account").hidden = $("logout").hidden = false;
  showRole();
}

/**
 * Replaces the page with the forms for a node that needs a token to read. Calls `done` once a token or the
 * login of an MQTT user is accepted.
 */
export function showTokenForm(done) {
  const form = $("token");
  if (isTokenFormOpen() || isReaderOnly()) return;
  const refusal = (tokens.get("admin") ?? tokens.get("monitor")) ? "The node no longer accepts your token. " : "";
  const admitReader = () => (showReaderOnly(), done());
  if (!refusal && readerName() !== null) return admitReader();
  forgetLogins();
  closeDialogs();
  const reader = readerForm(() => (reader.remove(), admitReader()));
  const isHistory = location.hash.startsWith(VIEW);
  if (isHistory) setHeadline("warn", "The history requires a login", `${refusal}Log in as an MQTT user, or with the admin token.`);
  else setHeadline("warn", "This node requires a token", `${refusal}The monitoring token can read, and the admin token can also make changes.`);
  $("picture").hidden = $("account").hidden = true;
  form.hidden = reader.hidden = false;
  form[isHistory ? "before" : "after"](reader);
  (isHistory ? reader.elements.user : form.elements.token).focus();
  form.onsubmit = async event => {
    event.preventDefault();
    const token = form.elements.token.value.trim();
    setText($("token-error"), "");
    try {
      tokens.set((await fetchJson("whoami", {}, token)).role, token);
    } catch (error) {
      if (!(error instanceof RequestError)) throw error;
      return setText($("token-error"), sentence(error.message));
    }
    form.reset();
    form.hidden = true;
    reader.remove();
    showRole();
    done();
  };
}
