// Labelled form controls. `attributes` go to the control, and `hint` appears below it.

import { make, untrusted } from "./dom.js";

const VERBATIM = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };

const field = (label, control, hint) =>
  make("label", { class: "field" }, make("span", label), control, hint && make("small", hint));

/** @type {(name: string, label: string, attributes?: Record<string, unknown>) => HTMLElement} */
export const textField = (name, label, { hint, ...attributes } = {}) =>
  field(label, make("input", { name }, VERBATIM, attributes), hint);

export const textArea = (name, label, { hint, ...attributes } = {}) =>
  field(label, make("textarea", { name, rows: 4 }, VERBATIM, attributes), hint);

/** A drop-down list. `options` are pairs of value and text, and `initial` is the selected value. */
export function selectField(name, label, options, initial = options[0]?.[0]) {
  const option = ([value, text]) => make("option", { value, selected: value === initial }, text);
  return field(label, make("select", { name }, ...options.map(option)));
}

export const checkbox = (name, label) =>
  make("label", { class: "check" }, make("input", { name, type: "checkbox" }), label);

/** Places fields side by side. */
export const fieldRow = (...fields) => make("div", { class: "field-row" }, ...fields);

/** The kinds of target that select clients, with their labels. */
export const TARGETS = { client: "Client identifier", user: "User", address: "Address" };

/**
 * The fields that select clients, and a function `read(values)` that returns the pair of kind and value.
 * With a `client`, the choices are its identifier, user and IP address.
 */
export function targetFields(client) {
  if (!client) {
    const kind = selectField("kind", "By", Object.entries(TARGETS));
    const value = textField("value", "Value", { required: true, hint: "An address may be a network: 10.0.0.0/8" });
    return { fields: fieldRow(kind, value), read: ({ kind, value }) => [kind, value] };
  }
  const targets = { ...client, address: client.address?.match(/^\[?([\da-f.:]+?)\]?:\d+$/i)?.[1] };
  const kinds = Object.keys(TARGETS).filter(kind => targets[kind]);
  const options = kinds.map(kind => [kind, `${TARGETS[kind]}: ${untrusted(targets[kind]).textContent}`]);
  return { fields: selectField("kind", "By", options), read: ({ kind }) => [kind, targets[kind]] };
}
