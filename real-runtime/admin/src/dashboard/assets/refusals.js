// Words the API's refusal of a form in the form's own terms.

import { TokenError } from "./api.js";
import { sentence } from "./dom.js";

/** A parameter that the API cannot store in its integer type. The form has already checked all but its size. */
const TOO_LARGE = /^invalid JSON body: ([\w.]+): .*, expected [ui](?:\d+|size)\b/;
/** The parameter with which a message of the API begins. */
const PARAMETER = /^`(\w+)`(?= )/;

/**
 * @param {Error} error
 * @param {HTMLFormElement} form
 */
export function describeRefusal(error, form) {
  if (error instanceof TokenError) return "The node no longer accepts your token. Log in again.";
  const [, number] = error.message.match(TOO_LARGE) ?? [];
  if (number) return `${labelOf(number, form) ?? "The number"} is too large.`;
  return sentence(error.message.replace(PARAMETER, (_, name) => labelOf(name, form) ?? `the ${stemOf(name)}`));
}

/**
 * The quoted label of the field for a parameter, if the form has one.
 * @param {string} parameter
 * @param {HTMLFormElement} form
 */
function labelOf(parameter, form) {
  const field = form.elements.namedItem(parameter) ?? form.elements.namedItem(stemOf(parameter));
  const label = field instanceof Element && field.closest(".field")?.firstChild?.textContent;
  return label ? `“${label}”` : null;
}

/**
 * A parameter's name without its unit or encoding, such as `duration` for `duration_s`.
 * @param {string} parameter
 */
const stemOf = parameter => parameter.replace(/_(?:s|base64)$/, "");
