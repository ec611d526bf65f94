// Modal dialogs: forms, confirmations and detail views. The browser traps the focus and handles Escape.

import { RequestError } from "./api.js";
import { $, make, sentence, setText } from "./dom.js";
import { describeRefusal } from "./refusals.js";

const NOTICE_MS = 10000;

let lastId = 0;
let noticeTimer;

export const isDialogOpen = () => document.querySelector("dialog[open]") !== null;

export function closeDialogs() {
  // The topmost dialog closes first, so that the focus returns to the page.
  for (const dialog of [...document.querySelectorAll("dialog[open]")].reverse()) dialog.close();
}

/**
 * Opens a form. `text` (strings and elements) explains its effect, and `fields` come from fields.js.
 * On submission, `run` receives the values by name. If `run` fails, the form stays open and shows
 * the error. Otherwise all dialogs close, and the page shows the notice that `run` returned.
 *
 * With `staysOpen`, the result of `run` appears inside the form instead.
 *
 * With `preview`, the first submission of some values only shows its result, and the second one calls `run`.
 * An empty result needs no confirmation.
 *
 * @param {{
 *   title: string, text?: string | (string | Node)[], fields?: Node[], submit: string,
 *   isDestructive?: boolean, staysOpen?: boolean, run: (values: Record<string, string>) => Promise<unknown>,
 *   preview?: (values: Record<string, string>) => Promise<(string | Node)[]>,
 * }} form
 */
export function openForm({ title, text, fields = [], submit, isDestructive = false, staysOpen = false, preview, run }) {
  // A button that loads the text of its form first can be pressed again meanwhile.
  if ([...document.querySelectorAll("dialog[open] > h2")].some(heading => heading.textContent === title)) return;
  const error = make("p", { class: "error", role: "alert" });
  const result = make("div", { class: "result", role: "status" });
  const description = text && make("p", { id: `dialog-${++lastId}` }, ...[text].flat());
  const button = make("button", { class: isDestructive ? "danger" : "primary" }, submit);
  // Enter must not confirm a destructive action by accident.
  const cancel = closeButton(staysOpen ? "Close" : "Cancel", { autofocus: isDestructive && !fields.length });
  const form = make("form", description, ...fields, error, result, make("footer", cancel, button));
  const attributes = { role: isDestructive ? "alertdialog" : null, "aria-describedby": description?.id };
  const dialog = openDialog(title, attributes, form);
  let previewed;
  form.addEventListener("submit", async event => {
    event.preventDefault();
    if (form.ariaBusy) return;
    form.ariaBusy = "true";
    setText(error, "");
    result.replaceChildren();
    try {
      const values = Object.fromEntries(new FormData(form));
      const effects = preview && previewed !== JSON.stringify(values) ? await preview(values) : [];
      if (effects.length) {
        result.append(make("p", ...effects, ` Press “${submit}” again to confirm.`));
        previewed = JSON.stringify(values);
        // Enter must not confirm the previewed action by accident.
        return cancel.focus();
      }
      const outcome = [await run(values)].flat();
      if (staysOpen) return result.append(...outcome);
      if (dialog.open) closeDialogs();
      showNotice(...outcome);
      document.dispatchEvent(new Event("quorate-change"));
    } catch (cause) {
      // The user may have closed the dialog while the request was in flight.
      if (dialog.open) setText(error, describeRefusal(cause, form));
      else showNotice(make("span", { class: "error" }, `${title} failed: ${describeRefusal(cause, form)}`));
      if (!(cause instanceof RequestError || cause instanceof InputError)) throw cause;
    } finally {
      form.ariaBusy = null;
    }
  });
}

/** A notice of `parts`, followed by the warnings of a change of the replicated settings. */
export const withWarnings = ({ warnings }, ...parts) => [
  ...parts,
  ...warnings.map(warning => make("span", { class: "caution" }, ` ${sentence(warning)}`)),
];

/** The error that a form's values are invalid. */
export class InputError extends Error {}

/** Opens a detail view. `load` resolves to its `content` and its `actions`, which are buttons. */
export async function openDetails(title, load) {
  const body = make("div", { class: "details" }, make("p", { class: "remark" }, "Loading …"));
  const footer = make("footer", closeButton("Close", { autofocus: true }));
  openDialog(title, { class: "wide" }, body, footer);
  try {
    const { content, actions } = await load();
    body.replaceChildren(...content.filter(Boolean));
    if (actions.length) footer.prepend(make("p", { class: "login-hint remark" }, "Log in to make changes."), ...actions);
  } catch (error) {
    body.replaceChildren(make("p", { class: "error", role: "alert" }, sentence(error.message)));
    if (!(error instanceof RequestError)) throw error;
  }
}

function openDialog(title, attributes, ...content) {
  const heading = make("h2", { id: `dialog-${++lastId}` }, title);
  const dialog = make("dialog", attributes, { "aria-labelledby": heading.id }, heading, ...content);
  // Removal also discards any password that was typed.
  dialog.addEventListener("close", () => dialog.remove());
  // The second half of a double click must not confirm what the first half has only just shown.
  dialog.addEventListener("click", ignoreDoubleClick, { capture: true });
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/** @param {MouseEvent} event */
function ignoreDoubleClick(event) {
  if (event.detail < 2 || !event.target.closest("button")) return;
  event.preventDefault();
  event.stopPropagation();
}

const closeButton = (label, attributes) =>
  make("button", { type: "button", click: event => event.target.closest("dialog").close() }, attributes, label);

function showNotice(...content) {
  const dismiss = () => $("notice").replaceChildren();
  $("notice").replaceChildren(make("span", ...content), make("button", { type: "button", click: dismiss }, "Dismiss"));
  clearTimeout(noticeTimer);
  // Warnings and errors stay until they are dismissed.
  if (!$("notice").querySelector(".caution, .error")) noticeTimer = setTimeout(dismiss, NOTICE_MS);
}
