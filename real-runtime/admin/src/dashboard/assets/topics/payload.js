// Finds the numbers in a payload.

/** A decimal number, optionally followed by a unit, as in "21.5 °C". */
const READING = /^\s*([-+]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[-+]?\d+)?)(?:\s+[\p{L}°%]\S*|[°%]\p{L}?)?\s*$/iu;
/** The strings, which may be unterminated, and the punctuation of JSON. */
const TOKENS = /"(?:[^"\\]|\\.)*"?|[{}[\],]/g;

/**
 * The numbers of a topic's value by their JSON path, such as `air.temperature` or `axes[0]`. A payload that
 * is only a number has the path "". Booleans count as 0 and 1.
 * @param {import("quorate-api").Schemas["TopicValue"]} value
 * @returns {Map<string, number>}
 */
export function numericFields({ text, is_truncated }) {
  if (typeof text !== "string") return new Map();
  let value;
  try {
    value = JSON.parse(is_truncated ? completePrefix(text) : text);
  } catch {
    value = is_truncated ? null : text; // not JSON
  }
  return new Map(leaves(value, "").filter(([, number]) => Number.isFinite(number)));
}

function leaves(value, path) {
  if (typeof value === "string") return [[path, Number(value.match(READING)?.[1])]];
  if (typeof value !== "object") return [[path, Number(value)]];
  const pathOf = key => {
    if (Array.isArray(value)) return `${path}[${key}]`;
    if (!/^[^.[]+$/.test(key)) return `${path}[${JSON.stringify(key)}]`;
    return path ? `${path}.${key}` : key;
  };
  return Object.entries(value ?? {}).flatMap(([key, child]) => leaves(child, pathOf(key)));
}

/** Closes truncated JSON after its last complete member, because a later number may have lost digits. */
function completePrefix(text) {
  let [closers, complete] = ["", ""];
  for (const { 0: token, index } of text.matchAll(TOKENS)) {
    if (token === "{" || token === "[") closers = (token === "{" ? "}" : "]") + closers;
    if (token === "}" || token === "]") closers = closers.slice(1);
    if (token === "," && closers) complete = text.slice(0, index) + closers;
  }
  return complete;
}
