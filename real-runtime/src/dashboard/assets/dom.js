// Elements of the page, and texts that others chose.

export const $ = id => document.getElementById(id);

/** An element of attributes (`{ name: value }`, functions are listeners), texts and other elements. */
export const make = (tag, ...parts) => fill(document.createElement(tag), parts);

/** The same for pictures. */
export const draw = (tag, ...parts) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), parts);

function fill(element, parts) {
  for (const part of parts) {
    // A string becomes a text, never markup.
    if (typeof part === "string" || part instanceof Node) element.append(part);
    else for (const [name, value] of Object.entries(part)) set(element, name, value);
  }
  return element;
}

function set(element, name, value) {
  if (typeof value === "function") element.addEventListener(name, value);
  else if (value === true) element.setAttribute(name, "");
  else if (value !== false && value !== null && value !== undefined) element.setAttribute(name, value);
}

/** Changes a text only if it differs, so that selections survive and screen readers stay silent. */
export function say(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Characters that would move or hide the text around them. */
const UNSEEN = /[\u0000-\u001f\u007f-\u009f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff]/g;
const ESCAPES = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };
const LONGEST = 400; // characters: what nobody reads to its end need not be laid out

/** Text from a client, on its own: its direction and length do not reach its neighbours. */
export function foreign(text) {
  text = String(text ?? "");
  if (!text.trim()) text = `"${text}"`; // or nobody would see that there is one
  const whole = readable(text.slice(0, 4000));
  const shown =
    text.length > LONGEST ? `${readable([...text.slice(0, LONGEST)].slice(0, -1).join(""))}…` : whole;
  return make("bdi", { class: "foreign", title: shown.length > 24 ? whole : null }, shown);
}

const readable = text =>
  text.replace(UNSEEN, c => ESCAPES[c] ?? `\\u${c.charCodeAt(0).toString(16).padStart(4, "0")}`);
