// Usage: mock.mjs SCENE [PORT]. Serves the dashboard, with mock API responses for that scene.
//
// Prints `listening URL`. Scenes are in scenes.mjs.

import { createServer } from "node:http";
import { readFile } from "node:fs/promises";
import { pathToFileURL } from "node:url";
import { Scene } from "./scenes.mjs";

const PAGE = new URL("../../real-runtime/src/dashboard/assets/", import.meta.url);
const TYPES = { html: "text/html", css: "text/css", js: "text/javascript" };
const POLICY =
  "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:";

/** Starts a server for the scene. Resolves to `{ url, scene, close }`. */
export function serve(name, port = 0) {
  const scene = new Scene(name);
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
    return response.writeHead(401).end("a token is needed\n");
  if (pathname === "/api/trace") return trace(scene, searchParams, response);
  const wanted = {
    search: searchParams.get("search") ?? "",
    sort: searchParams.get("sort"),
    limit: Math.min(Number(searchParams.get("limit") ?? 100), 1000),
  };
  const answers = {
    "/api/cluster": () => {
      scene.tick();
      return scene.cluster();
    },
    "/api/clients": () => scene.clientsOf(wanted),
    "/api/sessions": () => scene.sessionsOf(wanted),
    "/api/topics": () => scene.topicsOf(wanted),
    "/api/events": () => scene.eventsAfter(searchParams.get("after") ?? ""),
  };
  if (!(pathname in answers)) return response.writeHead(404).end();
  response.writeHead(200, { "Content-Type": "application/json" }).end(JSON.stringify(answers[pathname]()));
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
  const name = path === "/" ? "index.html" : path.match(/^\/page\/([a-z-]+\.(?:js|css))$/)?.[1];
  const text = name && (await readFile(new URL(name, PAGE)).catch(() => null));
  if (!text) return response.writeHead(404).end();
  response
    .writeHead(200, {
      "Content-Type": `${TYPES[name.split(".")[1]]}; charset=utf-8`,
      "Content-Security-Policy": POLICY,
    })
    .end(text);
}

if (import.meta.url === pathToFileURL(process.argv[1]).href) {
  const { url } = await serve(process.argv[2] ?? "healthy", Number(process.argv[3] ?? 0));
  console.log("listening", url);
}
