// Prepares an answer of `api/cluster` for display. The node has made all judgements.

const CLOSE_MS = 5000;
const began = new Map(); // node to when it went down

const SHARD_STATES = { led: "led", no_quorum: "lost" };

/**
 * The answer with these additional fields:
 * - nodes have `isUp`, and if they are down `since`, where it is known. A node with a problem counts
 *   as up, because it runs, and has the `standing` "broken";
 * - shards have a `state`: `led`, `electing` (a quorum, but no leader) or `lost` (no quorum).
 */
export function understood(answer) {
  const nodes = answer.nodes.map(node => ({
    ...node,
    isUp: node.state !== "down" || node.is_broken,
    standing: node.is_broken ? "broken" : node.standing,
    since: downSince(node, answer.time_ms),
  }));
  const shards = answer.shards.map(shard => ({ ...shard, state: SHARD_STATES[shard.state] ?? "electing" }));
  // Nodes that share nothing have a shard each.
  const isShared = answer.health.has_quorums || nodes.length === 1;
  return { ...answer, nodes, shards: isShared ? shards : [] };
}

/** Successive answers differ by their rounding, so the first one counts. */
function downSince({ node, state, silent_s }, now) {
  const at = now - silent_s * 1000;
  if (state !== "down" || !Number.isFinite(silent_s)) began.delete(node);
  else if (!(Math.abs(at - began.get(node)) < CLOSE_MS)) began.set(node, at);
  return began.get(node);
}
