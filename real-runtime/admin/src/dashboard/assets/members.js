// The URLs at which this browser can open the other members' dashboards.

const LOOPBACK = /^(localhost|127(\.\d+){3}|\[::1\])$/;
const WILDCARD = /^(0\.0\.0\.0|\[::\])$/;

/** Pairs of node ID and URL for the other nodes that are up. `here` is the page's location. */
export const otherDashboards = (response, here) =>
  response.nodes
    .filter(({ node, isUp }) => node !== response.asked && isUp)
    .map(node => [node.node, dashboardUrl(node, here)])
    .filter(([, url]) => url);

/** The URL of a node's dashboard, preferably with HTTPS. Undefined if no listener is within reach. */
export function dashboardUrl({ address, dashboards }, here) {
  const host = String(address).replace(/:\d+$/, "");
  // A node that has not reported yet probably uses the same port as this node.
  const listeners = dashboards ?? [`${here.protocol}//0.0.0.0:${here.port}/`];
  const urls = listeners.filter(url => /^https?:/.test(url) && URL.canParse(url)).map(url => new URL(url));
  for (const url of urls) if (WILDCARD.test(url.hostname)) url.hostname = host;
  const sharesHost = LOOPBACK.test(host) && LOOPBACK.test(here.hostname);
  const usable = urls.filter(url => url.origin !== here.origin && (sharesHost || !LOOPBACK.test(url.hostname)));
  return (usable.find(url => url.protocol === "https:") ?? usable[0])?.href;
}

/** A node's version with its commit. A build without Git has none. */
export function versionOf({ report }) {
  return report?.commit ? `${report.version} (${report.commit})` : report?.version;
}
