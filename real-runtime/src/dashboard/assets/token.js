// The token form, which replaces the rest of the page while it is shown.

import { hasToken, storeToken } from "./api.js";
import { $ } from "./dom.js";
import { setHeadline } from "./header.js";

export const isTokenFormOpen = () => !$("token").hidden;

/** Shows the form and the node's `reason`. Calls `done` after a token is entered; the next request validates it. */
export function showTokenForm(reason, done) {
  const form = $("token");
  if (isTokenFormOpen()) return;
  const refusal = hasToken() ? "The token was rejected. " : "";
  const rest = `${refusal}${reason ? `The node responded: ${reason}.` : ""}`;
  setHeadline("warn", "This node requires a token", rest);
  $("picture").hidden = true;
  form.hidden = false;
  form.elements.token.focus();
  form.onsubmit = event => {
    event.preventDefault();
    storeToken(form.elements.token.value.trim());
    form.reset();
    form.hidden = true;
    done();
  };
}
