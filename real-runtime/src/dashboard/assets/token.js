// The form for the token, which takes the place of everything else.

import { hasToken, keepToken } from "./api.js";
import { $ } from "./dom.js";
import { tell } from "./header.js";

export const isAsking = () => !$("token").hidden;

/** Shows the form, and `why` the node asks. Calls `done` when a token was given; the next question tells whether it is right. */
export function askForToken(why, done) {
  const form = $("token");
  if (isAsking()) return;
  const refusal = hasToken() ? "It does not accept the one that it was given. " : "";
  const rest = `${refusal}${why ? `It says: ${why}.` : ""}`;
  tell("warn", "This node asks for a token", rest);
  $("picture").hidden = true;
  form.hidden = false;
  form.elements.token.focus();
  form.onsubmit = event => {
    event.preventDefault();
    keepToken(form.elements.token.value.trim());
    form.reset();
    form.hidden = true;
    done();
  };
}
