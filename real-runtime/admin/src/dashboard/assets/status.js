// Describes the cluster's health in sentences.

import { listed, plural, since } from "./numbers.js";

/**
 * The cluster status: its severity (`bad`, `warn` or `good`), a headline, and the consequences.
 */
export function describeStatus(response) {
  const { nodes, shards, health } = response;
  const down = nodes.filter(node => !node.isUp);
  const aside = nodes.filter(node => node.isUp && !node.is_broken && node.standing !== "serves");
  const lost = shards.filter(shard => shard.state === "lost").length;
  const electing = shards.filter(shard => shard.state === "electing").length;
  const isDown = down.length ? `${downs(down)}.` : "";
  const isAside = aside.map(node => `Node ${node.node} is ${node.standing}.`).join(" ");
  const elects = electing ? `${plural(electing, "shard")} ${electing === 1 ? "has" : "have"} no leader` : "";
  const problems = health.problems.map(({ node, text }) => `Node ${node}: ${text}.`).join(" ");
  const links = health.missing_links.map(([one, other]) => `${one} and ${other}`).join(", ");
  const noLinks = links && `No link between nodes ${links}`;
  const meta = health.meta_group === "no_quorum" ? "The meta group has no quorum: the membership cannot change." : "";
  const status = (severity, headline, ...rest) => ({
    severity,
    headline,
    rest: [...rest, isAside !== `${headline}.` && isAside, tolerance(health)].filter(Boolean).join(" "),
  });
  const others = [problems, noLinks && `${noLinks}.`, !lost && meta];

  if (lost) return status("bad", `${withoutQuorum(lost, shards)} clients cannot publish or subscribe`, isDown, ...others);
  if (problems) {
    const broken = [...new Set(health.problems.map(({ node }) => node))];
    const headline = `${broken.length > 1 ? "Nodes" : "Node"} ${listed(broken)} cannot serve`;
    return status("bad", headline, ...others, isDown, elects && `${elects}.`);
  }
  if (down.length) {
    const left = shards.length ? allHaveQuorum(shards, "still ") : `${down.length > 1 ? "Their" : "Its"} sessions are unavailable.`;
    return status("bad", downs(down), left, elects && `${elects}.`, ...others);
  }
  if (noLinks) return status("bad", noLinks, elects && `${elects}.`, meta);
  const damaged = nodes.filter(node => node.report?.has_damaged_backlog).map(({ node }) => node);
  if (damaged.length) {
    const where = `${damaged.length > 1 ? "nodes" : "node"} ${listed(damaged)}`;
    return status("warn", `Files of queued messages are damaged on ${where}`, elects && `${elects}.`, meta);
  }
  if (electing) return status("warn", elects, "Their clients wait until a leader is elected.", meta);
  if (aside.length) return status("warn", isAside.replace(/\.$/, ""), shards.length && allHaveQuorum(shards));
  if (nodes.length === 1)
    return status("good", "The node is up", "A standalone node has no failover.");
  return status("good", `All ${nodes.length} nodes are up`, shards.length && allHaveQuorum(shards));
}

function tolerance({ tolerated_failures: tolerated }) {
  return tolerated && `Tolerates ${plural(tolerated.configured, "node failure")} as configured, ${tolerated.now} right now.`;
}

function allHaveQuorum({ length }, still = "") {
  if (length === 1) return `The shard ${still}has a quorum.`;
  return still ? `${length} of ${length} shards still have a quorum.` : `All ${length} shards have a quorum.`;
}

function withoutQuorum(lost, shards) {
  if (lost === shards.length) return "No shard has a quorum:";
  return lost === 1 ? "1 shard has no quorum: its" : `${lost} shards have no quorum: their`;
}

/** The cluster-wide totals in one line. Only leaders report sessions and their subscriptions. */
export function totals(response) {
  const sum = name => response.nodes.reduce((sum, { report }) => sum + (report?.[name] ?? 0), 0);
  const total = (name, isComplete) => {
    const count = sum(`${name}s`);
    if (isComplete) return plural(count, name);
    return count ? `at least ${plural(count, name)}` : `${name}s unknown`;
  };
  const allResponded = response.nodes.every(node => node.report || !node.isUp);
  const { is_complete } = response.health;
  return [total("connection", allResponded), total("session", is_complete), total("subscription", is_complete)].join(" · ");
}

/** Describes an outage, as in "Nodes 2 and 3 are down since 14:02". */
function downs(down) {
  const times = down.map(node => (node.since ? ` since ${since(node.since)}` : ""));
  const isSame = times.every(time => time === times[0]);
  const names = down.map(({ node }, i) => (isSame || !times[i] ? `${node}` : `${node} (${times[i].trim()})`));
  const [subject, verb] = down.length > 1 ? ["Nodes", "are"] : ["Node", "is"];
  return `${subject} ${listed(names)} ${verb} down${isSame ? times[0] : ""}`;
}
