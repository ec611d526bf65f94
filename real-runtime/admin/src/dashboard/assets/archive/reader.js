// The login of an MQTT user, who may read the history of the topics that the user may subscribe to.

import { RequestError, tokens } from "../api.js";
import { make, sentence, setText } from "../dom.js";
import { textField } from "../fields.js";
import { basicAuthorization, fetchTopics, isMissingArchive } from "./queries.js";

const TIMEOUT_MS = 30000;

/** The name of the MQTT user who has logged in, or null. */
export function readerName() {
  const login = tokens.get("reader")?.split(" ")[1];
  if (!login) return null;
  return new TextDecoder().decode(Uint8Array.from(atob(login), byte => byte.charCodeAt(0))).split(":")[0];
}

/**
 * A hidden form for a user name and password. It hides again and calls `done` once the node accepts them.
 * @param {() => void} done
 */
export function readerForm(done) {
  const error = make("p", { class: "error", role: "alert" });
  /** @type {HTMLFormElement} */
  const form = make(
    "form",
    { class: "reader-login", hidden: true },
    make("h2", "Log in to see the history"),
    make("p", "With an MQTT user's name and password, you see the topics that this user may subscribe to."),
    textField("user", "User", { autocomplete: "username", required: true }),
    textField("password", "Password", { type: "password", autocomplete: "current-password", required: true }),
    make("button", { class: "primary" }, "Show history"),
    error,
  );
  form.addEventListener("submit", async event => {
    event.preventDefault();
    if (form.ariaBusy) return;
    const values = new FormData(form);
    const authorization = basicAuthorization(`${values.get("user")}`, `${values.get("password")}`);
    form.ariaBusy = "true";
    setText(error, "");
    try {
      await fetchTopics("", AbortSignal.timeout(TIMEOUT_MS), authorization);
    } catch (cause) {
      if (!(cause instanceof RequestError)) throw cause;
      // The node checks the password before it looks for the archive.
      if (!isMissingArchive(cause)) return setText(error, sentence(cause.message));
    } finally {
      form.ariaBusy = null;
    }
    tokens.set("reader", authorization);
    form.reset();
    form.hidden = true;
    done();
  });
  return form;
}
