// Requests to the HTTP API of the node that served this page.

const REQUEST_TIMEOUT_MS = 8000;
const KEY = "quorate-token";

/** The node is unreachable, or returned an error. */
export class RequestError extends Error {}

/** The token is missing or wrong. The message is the body of the node's 401 response. */
export class TokenError extends RequestError {}

export function storeToken(token) {
  sessionStorage.setItem(KEY, token);
}
export const hasToken = () => sessionStorage.getItem(KEY) !== null;

/** Fetches `api/PATH` and parses the response as JSON. */
export async function fetchJson(path, parameters = {}) {
  const response = await request(path, parameters, AbortSignal.timeout(REQUEST_TIMEOUT_MS));
  return response.json().catch(cause => {
    throw new RequestError("the response is incomplete", { cause });
  });
}

/** Fetches `api/PATH`. The response body streams until `signal` aborts the request. */
export async function request(path, parameters, signal) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value !== ""));
  const token = sessionStorage.getItem(KEY);
  // Header values are bytes, so a non-ASCII token is sent as UTF-8.
  const headers = token
    ? { Authorization: `Bearer ${String.fromCharCode(...new TextEncoder().encode(token))}` }
    : {};
  const response = await fetch(`api/${path}?${query}`, { headers, signal, cache: "no-store" }).catch(
    cause => {
      throw new RequestError("cannot connect to the node", { cause });
    },
  );
  if (response.status === 401) throw new TokenError((await response.text()).trim());
  if (!response.ok) throw new RequestError(`the node returned status ${response.status}`);
  return response;
}
