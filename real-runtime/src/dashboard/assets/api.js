// Questions to the node that served this page.

const PATIENCE_MS = 8000;
const KEY = "quorate-token";

/** The node cannot be reached, or cannot answer. */
export class NoAnswer extends Error {}

/** The node wants a token, or another one. Its message is what the node says. */
export class NeedsToken extends NoAnswer {}

export function keepToken(token) {
  sessionStorage.setItem(KEY, token);
}
export const hasToken = () => sessionStorage.getItem(KEY) !== null;

/** The answer to `api/PATH`, as an object. */
export async function ask(path, parameters = {}) {
  const response = await request(path, parameters, AbortSignal.timeout(PATIENCE_MS));
  return response.json().catch(cause => {
    throw new NoAnswer("the answer is not whole", { cause });
  });
}

/** The answer to `api/PATH`, whose body comes for as long as `signal` allows. */
export async function request(path, parameters, signal) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value !== ""));
  const token = sessionStorage.getItem(KEY);
  // A header holds bytes, so a token with other characters goes as its UTF-8.
  const headers = token
    ? { Authorization: `Bearer ${String.fromCharCode(...new TextEncoder().encode(token))}` }
    : {};
  const response = await fetch(`api/${path}?${query}`, { headers, signal, cache: "no-store" }).catch(
    cause => {
      throw new NoAnswer("no connection", { cause });
    },
  );
  if (response.status === 401) throw new NeedsToken((await response.text()).trim());
  if (!response.ok) throw new NoAnswer(`the node answered ${response.status}`);
  return response;
}
