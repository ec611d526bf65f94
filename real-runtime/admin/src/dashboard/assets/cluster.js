// Prepares a response of `api/v1/cluster` for display. The node has already evaluated the cluster's health.

const JITTER_MS = 5000;
const downTimes = new Map(); // the time at which each node went down
const listeners = new Map(); // the dashboard URLs that each node last reported

const SHARD_STATES = { led: "led", no_quorum: "lost" };

/**
 * The response with these additional fields:
 * - nodes have `isUp`, and if they are down `since`, if that is known. A node with a problem counts
 *   as up, because it runs, and has the `standing` "broken";
 * - nodes have `dashboards`, even if their latest report is missing;
 * - shards have a `state`: `led`, `electing` (a quorum, but no leader) or `lost` (no quorum).
 *
 * It omits the outage alerts that this state contradicts, because alerts are evaluated only every few seconds.
 */
export function normalize(response) {
  for (const { node, report } of response.nodes) if (report) listeners.set(node, report.dashboards);
  const nodes = response.nodes.map(node => ({
    ...node,
    isUp: node.state !== "down" || node.is_broken,
    standing: node.is_broken ? "broken" : node.standing,
    dashboards: listeners.get(node.node),
    since: downSince(node, response.time_ms),
  }));
  const shards = response.shards.map(shard => ({ ...shard, state: SHARD_STATES[shard.state] ?? "electing" }));
  const alerts = response.alerts.flatMap(alert => {
    if (alert.alert === "no_quorum") return describesGroups(alert.text, shards, response.health.meta_group) ? [alert] : [];
    if (alert.alert !== "node_down") return [alert];
    const down = nodes.find(({ node, isUp }) => !isUp && alert.about === `node ${node}`);
    // An alert begins after its outage. The page shows only the start of the outage.
    return down ? [{ ...alert, since_ms: down.since ?? alert.since_ms }] : [];
  });
  // Architectures without quorums report one pseudo-shard per node, which is not displayed.
  return { ...response, nodes, alerts, shards: response.health.has_quorums ? shards : [] };
}

/**
 * Whether the text of a `no_quorum` alert agrees with the current state of the Raft groups.
 * @param {string} text
 * @param {{ state: string }[]} shards
 * @param {string | null} metaState
 */
function describesGroups(text, shards, metaState) {
  const leaderless = shards.filter(shard => shard.state !== "led");
  const [, number, lacking] = text.match(/^(\d+) of \d+ shards have no (quorum|leader)/) ?? [];
  if (!number) return metaState === "no_quorum" || metaState === "no_leader";
  return Number(number) === leaderless.length && (lacking === "quorum") === leaderless.every(shard => shard.state === "lost");
}

/** When a node went down. `silent_s` is rounded, so the first estimate is kept to avoid jitter. */
function downSince({ node, state, silent_s }, now) {
  const at = now - silent_s * 1000;
  if (state !== "down" || !Number.isFinite(silent_s)) downTimes.delete(node);
  else if (!(Math.abs(at - downTimes.get(node)) < JITTER_MS)) downTimes.set(node, at);
  return downTimes.get(node);
}
