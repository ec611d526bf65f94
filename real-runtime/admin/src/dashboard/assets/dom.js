// DOM helpers, and safe rendering of untrusted text.

export const $ = id => document.getElementById(id);

/**
 * Creates an element from attributes (`{ name: value }`; functions become listeners), text and children.
 * Parts that are null, undefined or false are skipped.
 */
export const make = (tag, ...parts) => fill(document.createElement(tag), parts);

/** Like `make`, for SVG elements. */
export const draw = (tag, ...parts) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), parts);

function fill(element, parts) {
  for (const part of parts) {
    // A string becomes a text node, never markup.
    if (typeof part === "string" || part instanceof Node) element.append(part);
    else for (const [name, value] of Object.entries(part ?? {})) set(element, name, value);
  }
  return element;
}

function set(element, name, value) {
  if (typeof value === "function") element.addEventListener(name, value);
  else if (value === true) element.setAttribute(name, "");
  else if (value !== false && value !== null && value !== undefined) element.setAttribute(name, value);
}

/** Sets an element's text only if it differs, so that selections survive and screen readers stay silent. */
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Control, zero-width and bidirectional formatting characters, which could reorder or hide adjacent text. */
const INVISIBLE = /[\u0000-\u001f\u007f-\u009f\u061c\u200b\u200e\u200f\u2028-\u202e\u2060\u2066-\u2069\ufeff]/g;
const ESCAPES = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };
const TEXT_MAX = 400; // characters; longer text is truncated to keep layout fast

/**
 * Quotes text that is blank, or begins or ends with a space, so that it differs visibly from its trimmed twin.
 * @param {string} text
 */
const quoteSpaces = text => (!text.trim() || /^\p{Zs}|\p{Zs}$/u.test(text) ? `"${text}"` : text);

/** Renders client-supplied text in isolation, so that its direction and length cannot affect other content. */
export function untrusted(text, lengthMax = TEXT_MAX) {
  text = quoteSpaces(String(text ?? ""));
  const whole = readable(text.slice(0, 4000));
  const shown =
    text.length > lengthMax ? `${readable([...text.slice(0, lengthMax)].slice(0, -1).join(""))}…` : whole;
  return make("bdi", { class: "foreign", title: shown.length > 24 ? whole : null }, shown);
}

/** Renders client-supplied text in full, with its line breaks and tabs. */
export const untrustedBlock = text =>
  make("pre", { class: "payload", tabindex: 0 }, text.replace(/[^\n\t]+/g, readable));

/**
 * Renders a client identifier, topic or filter in full.
 * @param {string} name
 */
export const untrustedName = name => untrustedBlock(quoteSpaces(name));

/** Renders a message of the API, which may quote client-supplied text, as a sentence. */
export const sentence = text =>
  readable(text).replace(/^[a-z]+(?= )/, word => word[0].toUpperCase() + word.slice(1)).replace(/[^.]$/, "$&.");

export const readable = text =>
  text.replace(INVISIBLE, c => ESCAPES[c] ?? `\\u${c.charCodeAt(0).toString(16).padStart(4, "0")}`);
