// Prepares a response of `api/v1/cluster` for display. The node has already evaluated the cluster's health.

const JITTER_MS = 5000;
const downTimes = new Map(); // the time at which each node went down

const SHARD_STATES = { led: "led", no_quorum: "lost" };

/**
 * The response with these additional fields:
 * - nodes have `isUp`, and if they are down `since`, if that is known. A node with a problem counts
 *   as up, because it runs, and has the `standing` "broken";
 * - shards have a `state`: `led`, `electing` (a quorum, but no leader) or `lost` (no quorum).
 */
export function normalize(response) {
  const nodes = response.nodes.map(node => ({
    ...node,
    isUp: node.state !== "down" || node.is_broken,
    standing: node.is_broken ? "broken" : node.standing,
    since: downSince(node, response.time_ms),
  }));
  const shards = response.shards.map(shard => ({ ...shard, state: SHARD_STATES[shard.state] ?? "electing" }));
  // Architectures without quorums report one pseudo-shard per node, which is not displayed.
  const isShared = response.health.has_quorums || nodes.length === 1;
  return { ...response, nodes, shards: isShared ? shards : [] };
}

/** When a node went down. `silent_s` is rounded, so the first estimate is kept to avoid jitter. */
function downSince({ node, state, silent_s }, now) {
  const at = now - silent_s * 1000;
  if (state !== "down" || !Number.isFinite(silent_s)) downTimes.delete(node);
  else if (!(Math.abs(at - downTimes.get(node)) < JITTER_MS)) downTimes.set(node, at);
  return downTimes.get(node);
}
