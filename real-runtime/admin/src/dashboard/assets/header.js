// The page header: the cluster status, or the reason why the status is unknown.

import { versionOf } from "./members.js";
import { $, make, setText } from "./dom.js";
import { otherDashboards } from "./members.js";
import { duration, time } from "./numbers.js";
import { describeStatus, totals } from "./status.js";

const root = document.documentElement; // `data-state` and `data-stale` are read by the style sheet

export function showStatus(response) {
  const { severity, headline, rest } = describeStatus(response);
  const name = response.cluster ?? "Quorate";
  delete root.dataset.stale;
  setHeadline(severity, headline, rest, severity === "good" ? name : `${headline} – ${name}`);
  const versions = new Set(response.nodes.map(node => versionOf(node)).filter(Boolean));
  const facts = [response.cluster, response.architecture, [...versions].join(" and ")];
  setText(
    $("facts"),
    [...facts, `served by node ${response.asked}`, time(response.time_ms)].filter(Boolean).join(" · "),
  );
  setText($("totals"), totals(response));
}

/** Reports an unresponsive node. `last` is the latest response, or null; its data stays, marked with its age. */
export function showUnreachable(last) {
  setText($("facts"), last ? `${duration((Date.now() - last.at) / 1000)} old` : "");
  if ("stale" in root.dataset) return;
  root.dataset.stale = "";
  setText($("totals"), "");
  const keepsTrying = "Retrying.";
  if (!last) return setHeadline("bad", "The node that serves this page is not responding", keepsTrying, "No response");
  const { asked } = last.response;
  const rest = `The data below is from ${time(last.at)}. ${keepsTrying}`;
  setHeadline("bad", `Node ${asked}, which serves this page, is not responding`, rest, "No response");
  const others = otherDashboards(last.response, location);
  const links = others.map(([node, url]) => make("a", { href: url + location.hash, title: url }, `Open node ${node}`));
  $("rest").append(...links.flatMap(link => [" ", link]));
}

export function showError(error) {
  setHeadline("bad", `Dashboard error: ${error.message}`, "", "Error");
}

export function setHeadline(severity, headline, rest, title = headline) {
  root.dataset.state = severity;
  document.title = title;
  setText($("headline"), headline);
  setText($("rest"), rest);
}
