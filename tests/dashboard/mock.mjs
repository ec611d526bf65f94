// Usage: mock.mjs SCENE [PORT]. Serves the dashboard, with mock API responses for that scene.
// It has no routes for administration or most detail views; actions.mjs tests those on real nodes.
//
// Prints `listening URL`. Scenes are in scenes.mjs.

import { createServer } from "node:http";
import { readFile } from "node:fs/promises";
import { pathToFileURL } from "node:url";
import { Archive } from "./archive.mjs";
import { Lab } from "./lab.mjs";
import { Scene } from "./scenes.mjs";

const PAGE = new URL("../../real-runtime/admin/src/dashboard/assets/", import.meta.url);
const TYPES = { html: "text/html", css: "text/css", js: "text/javascript" };
const POLICY =
  "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; " +
  "require-trusted-types-for 'script'";

/** Starts a server for the scene. Resolves to `{ url, scene, close }`. */
export function serve(name, port = 0) {
  const scene = new Scene(name);
  scene.lab = new Lab(scene.hostile);
  scene.archive = new Archive();
  const server = createServer((request, response) =>
    answer(scene, request, response).catch(error => {
      response.writeHead(500).end(String(error.stack));
    }),
  );
  return new Promise((resolve, reject) =>
    server.on("error", reject).listen(port, "127.0.0.1", () => {
      const url = `http://127.0.0.1:${server.address().port}/`;
      resolve({
        url,
        scene,
        close: () => {
          server.closeAllConnections();
          server.close();
        },
      });
    }),
  );
}

async function answer(scene, request, response) {
  const { pathname, searchParams } = new URL(request.url, "http://node");
  if (!pathname.startsWith("/api/")) return file(pathname, response);
  if (scene.token && request.headers.authorization !== `Bearer ${scene.token}`)
    return response.writeHead(401).end(JSON.stringify({ error: "a token is needed" }));
  if (pathname === "/api/v1/trace") return trace(scene, searchParams, response);
  if (pathname.startsWith("/api/v1/archive/")) return scene.archive.answer(pathname.split("/").at(-1), searchParams, response);
  const wanted = {
    search: searchParams.get("search") ?? "",
    sort: searchParams.get("sort"),
  };
  const page = items => {
    const start = Number(searchParams.get("cursor"));
    const end = start + Number(searchParams.get("limit") ?? 100);
    const next_cursor = end < items.length ? `${end}` : null;
    return { items: items.slice(start, end), total: items.length, next_cursor, is_complete: true };
  };
  const answers = {
    "/api/v1/whoami": () => ({ role: "monitor" }),
    "/api/v1/archive": () => scene.archive.status,
    "/api/v1/history": () => scene.history(Number(searchParams.get("after_ms"))),
    "/api/v1/cluster": () => {
      scene.tick();
      return scene.cluster();
    },
    "/api/v1/clients": () => page(scene.clientsOf(wanted)),
    "/api/v1/sessions": () => page(scene.sessionsOf(wanted)),
    "/api/v1/retained": () => page(scene.retainedOf(wanted)),
    "/api/v1/subscriptions": () => page(scene.subscriptionsOf(wanted)),
    "/api/v1/bridges": () => page(scene.bridges()),
    "/api/v1/devices": () => page(scene.lab.devicesOf(wanted.search, searchParams.get("state"))),
    "/api/v1/devices/problems": () => page(scene.lab.devicesOf(wanted.search, "problem")),
    "/api/v1/devices/summary": () => ({ problems: scene.lab.devicesOf("", "problem").length, unused_users: 2 }),
    "/api/v1/device": () => scene.lab.devices.find(device => device.client === searchParams.get("id")),
    "/api/v1/topics": () => {
      const list = page(scene.lab.topicsOf(wanted.search, searchParams.get("parent")));
      return { ...list, items: list.items.map(topic => scene.lab.node(topic)) };
    },
    "/api/v1/topic": () => scene.lab.value(searchParams.get("topic")),
    "/api/v1/events": () => scene.eventsAfter(searchParams.get("after") ?? ""),
  };
  const body = answers[pathname]?.();
  if (!body) return response.writeHead(404).end(JSON.stringify({ error: "not found" }));
  response.writeHead(200, { "Content-Type": "application/json" }).end(JSON.stringify(body));
}

function trace(scene, searchParams, response) {
  response.writeHead(200, { "Content-Type": "application/x-ndjson" });
  let i = 0;
  const timer = setInterval(
    () =>
      response.write(
        `${JSON.stringify(scene.packet(i++, searchParams.get("client"), searchParams.get("topic")))}\n`,
      ),
    50,
  );
  response.on("close", () => clearInterval(timer));
}

async function file(path, response) {
  const name = path === "/" ? "index.html" : path.match(/^\/page\/([a-zA-Z/-]+(?:\.esm|\.min)?\.(?:js|css))$/)?.[1];
  const text = name && (await readFile(new URL(name, PAGE)).catch(() => null));
  if (!text) return response.writeHead(404).end();
  response
    .writeHead(200, {
      "Content-Type": `${TYPES[name.split(".").at(-1)]}; charset=utf-8`,
      "Content-Security-Policy": POLICY,
    })
    .end(text);
}

if (import.meta.url === pathToFileURL(process.argv[1]).href) {
  const { url } = await serve(process.argv[2] ?? "healthy", Number(process.argv[3] ?? 0));
  console.log("listening", url);
}
