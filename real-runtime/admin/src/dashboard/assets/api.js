// Requests to the HTTP API of the node that served this page.

const READ_TIMEOUT_MS = 8000;
const WRITE_TIMEOUT_MS = 60000; // a test alert waits for mail servers and webhooks

/** The node is unreachable, or returned an error. */
export class RequestError extends Error {}

/** The node refused a request. The message is the node's, and `status` is the HTTP status. */
export class ApiError extends RequestError {
  status = 0;
}

/** The token is missing or wrong. */
export class TokenError extends ApiError {}

/**
 * The tokens by role. They stay in this browser tab until it closes, and are never sent as cookies. The role
 * `reader` has the header `Authorization` of an MQTT user.
 */
export const tokens = {
  get: role => sessionStorage.getItem(`quorate-${role}-token`),
  set: (role, token) => sessionStorage.setItem(`quorate-${role}-token`, token),
  remove: role => sessionStorage.removeItem(`quorate-${role}-token`),
};

/**
 * Sends GET to `api/v1/PATH`, and parses the response as JSON. `token` overrides the stored tokens.
 * @type {import("quorate-api").FetchJson}
 */
export async function fetchJson(path, query = {}, token = undefined) {
  return parse(await request(path, { query, token, signal: AbortSignal.timeout(READ_TIMEOUT_MS) }));
}

/**
 * Sends a request that changes something, and parses the response as JSON.
 * @type {import("quorate-api").Send}
 */
export async function send(method, path, { query, body } = {}) {
  try {
    return await parse(await request(path, { method, query, body, signal: AbortSignal.timeout(WRITE_TIMEOUT_MS) }));
  } catch (cause) {
    if (cause instanceof ApiError || !(cause instanceof RequestError)) throw cause;
    throw new RequestError(`${cause.message}; check whether the change took effect before you repeat it`, { cause });
  }
}

/**
 * Sends a request. Empty parameters are omitted, unless `query` is a `URLSearchParams`. The response streams
 * until `signal` aborts it. `authorization` is a header value that replaces the token.
 * @param {string} path
 * @param {{
 *   method?: string, query?: object, body?: unknown, token?: string, authorization?: string, signal: AbortSignal,
 * }} options
 */
export async function request(path, { method = "GET", query = {}, body, token, authorization, signal }) {
  const isSet = ([, value]) => (value ?? "") !== "";
  const parameters = query instanceof URLSearchParams ? query : new URLSearchParams(Object.entries(query).filter(isSet));
  const headers = body ? { "Content-Type": "application/json" } : {};
  token ??= tokens.get("admin") ?? tokens.get("monitor");
  // Header values are bytes, so a non-ASCII token is sent as UTF-8.
  if (token) headers.Authorization = `Bearer ${String.fromCharCode(...new TextEncoder().encode(token))}`;
  if (authorization) headers.Authorization = authorization;
  const options = { method, headers, body: body && JSON.stringify(body), signal, cache: "no-store" };
  const response = await fetch(`api/v1/${path}?${parameters}`, options).catch(cause => {
    throw new RequestError("the node is not responding", { cause });
  });
  if (response.ok) return response;
  // The error page of a reverse proxy is not JSON.
  const { error } = await response.json().catch(() => ({}));
  const { status } = response;
  // The advice to send a header is for programs.
  if (status === 401) throw new TokenError(error?.replace(/; send the token .*/, "") ?? "the token is missing or wrong");
  throw error ? Object.assign(new ApiError(error), { status }) : new RequestError(`the node returned status ${status}`);
}

export const parse = response =>
  response.json().catch(cause => {
    throw new RequestError("the response is incomplete", { cause });
  });
