// The types of the HTTP API, which JavaScript imports as "quorate-api".
// ci/lint-scripts generates `openapi.ts` from docs/reference/openapi.json.

import type { components, paths } from "./openapi.js";

/** The request and response bodies by name, such as `Schemas["Ban"]`. */
export type Schemas = components["schemas"];

type Method = "GET" | "POST" | "PUT" | "DELETE";

/** The operations that have the method `M`, by their path below `api/v1/`. */
type Operations<M extends Method> = {
  [P in keyof paths as paths[P][Lowercase<M>] extends object ? Relative<P> : never]: paths[P][Lowercase<M>];
};
type Relative<P> = P extends `/${infer Rest}` ? Rest : never;

type Json<T> = T extends { content: { "application/json": infer Value } } ? Value : unknown;
type Query<O> = URLSearchParams | (O extends { parameters: { query?: infer Q } } ? Q : never);
type Body<O> = O extends { requestBody: infer B } ? Json<B> : never;
type Result<O> = O extends { responses: { 200: infer R } } ? Json<R> : unknown;

/** The dashboard's `fetchJson`. */
export type FetchJson = <P extends keyof Operations<"GET">>(
  path: P,
  query?: Query<Operations<"GET">[P]>,
  token?: string,
) => Promise<Result<Operations<"GET">[P]>>;

/** The dashboard's `send`. */
export type Send = <M extends Method, P extends keyof Operations<M>>(
  method: M,
  path: P,
  options?: { query?: Query<Operations<M>[P]>; body?: Body<Operations<M>[P]> },
) => Promise<Result<Operations<M>[P]>>;
