// Requests to the routes that read the archive. They accept the admin token or an MQTT user's login.

import { ApiError, parse, request, RequestError, tokens } from "../api.js";

/**
 * @typedef {import("quorate-api").Schemas["Plot"]} Plot
 * @typedef {import("./link.js").Times} Times
 */

const TIMEOUT_MS = 120000;

/**
 * The value of the header `Authorization` for an MQTT user.
 * @param {string} user
 * @param {string} password
 */
export const basicAuthorization = (user, password) =>
  `Basic ${btoa(String.fromCharCode(...new TextEncoder().encode(`${user}:${password}`)))}`;

/** The stored login of an MQTT user, unless the admin token, which reads more, takes its place. */
const storedAuthorization = () => (tokens.get("admin") ? undefined : (tokens.get("reader") ?? undefined));

/**
 * @param {unknown} error
 * @param {number[]} statuses
 */
export const hasStatus = (error, ...statuses) => error instanceof ApiError && statuses.includes(error.status);

/**
 * Whether the cluster has no archive, or cannot keep one.
 * @param {unknown} error
 */
export const isMissingArchive = error => hasStatus(error, 404, 409);

/**
 * Whether the node is away or not ready, which usually ends by itself.
 * @param {unknown} error
 */
export const isTemporary = error =>
  hasStatus(error, 503) || (error instanceof RequestError && !(error instanceof ApiError));

/**
 * @param {string} path
 * @param {Record<string, string | undefined>} parameters unlike elsewhere, an empty value is sent
 * @param {AbortSignal} cancelled
 */
async function read(path, parameters, cancelled, authorization = storedAuthorization()) {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) if (value !== undefined) query.set(name, value);
  const signal = AbortSignal.any([cancelled, AbortSignal.timeout(TIMEOUT_MS)]);
  return parse(await request(`archive/${path}`, { query, authorization, signal }));
}

/**
 * The archived topics that contain `search` or match it as a filter, and that the user may read.
 * @param {string} search
 * @param {AbortSignal} signal
 * @param {string} [authorization] overrides the stored login
 * @returns {Promise<import("quorate-api").Schemas["ArchivedTopics"]>}
 */
export const fetchTopics = (search, signal, authorization) => read("topics", { search }, signal, authorization);

/**
 * Plots a source. The returned `field` is null if the source names none, and no reading has a value.
 * @param {import("./link.js").Source} source
 * @param {Times & { arrivalTime?: boolean }} times
 * @param {number} steps
 * @param {AbortSignal} signal
 * @returns {Promise<{ field: string | null, plot: Plot }>}
 */
export async function fetchPlot({ topic, field }, { since, until, arrivalTime }, steps, signal) {
  const selection = { topic, since, until, arrival_time: arrivalTime ? "true" : undefined };
  field ??= (await read("plot", selection, signal)).fields.at(0) ?? null;
  // Even without a field, the warnings tell whether there are readings.
  return { field, plot: await read("plot", { ...selection, field: field ?? "", steps: `${steps}` }, signal) };
}

/**
 * The gaps of a period. It fails if the cluster cannot tell whether readings are missing.
 * @param {{ since: string, until: string }} times
 * @param {AbortSignal} signal
 * @returns {Promise<import("quorate-api").Schemas["ArchiveGaps"]>}
 */
export const fetchGaps = (times, signal) => read("gaps", times, signal);

/**
 * All readings of `topics` as CSV. It resolves only after the last byte, so a file is never cut off.
 * @param {string[]} topics at least one
 * @param {{ since: string, until: string }} times
 * @param {{ arrivalTime?: boolean, partial: boolean }} options `partial` accepts a copy that may lack readings
 * @param {AbortSignal} signal
 * @returns {Promise<Blob>}
 */
export async function fetchReadings(topics, times, { arrivalTime, partial }, signal) {
  const query = new URLSearchParams({ ...times, all_fields: "true", verbatim: "true" });
  if (arrivalTime) query.set("arrival_time", "true");
  if (partial) query.set("partial", "true");
  for (const topic of topics) query.append("filter", topic);
  const response = await request("archive/readings", { query, authorization: storedAuthorization(), signal });
  return response.blob().catch(cause => {
    throw new RequestError("the download was interrupted", { cause });
  });
}
