// The top of the page: the state of the cluster, or why it is not known.

import { $, make, say } from "./dom.js";
import { lasting, time } from "./numbers.js";
import { elsewhere, judge, totals } from "./status.js";

const root = document.documentElement; // `data-state` and `data-stale` are for the style

export function showStatus(answer) {
  const { grave, headline, rest } = judge(answer);
  const name = answer.cluster ?? "Quorate";
  delete root.dataset.stale;
  tell(grave, headline, rest, grave === "good" ? name : `${headline} – ${name}`);
  const versions = new Set(answer.nodes.map(node => node.report?.version).filter(Boolean));
  const facts = [answer.cluster, answer.architecture, [...versions].join(" and ")];
  say(
    $("facts"),
    [...facts, `seen by node ${answer.asked}`, time(answer.time_ms)].filter(Boolean).join(" · "),
  );
  say($("totals"), totals(answer));
}

/** `last` is the last answer and when it came, or null. Its picture stays, and the age of it is told. */
export function showNoAnswer(last) {
  say($("facts"), last ? `${lasting((Date.now() - last.at) / 1000)} old` : "");
  if ("stale" in root.dataset) return;
  root.dataset.stale = "";
  say($("totals"), "");
  const keepsTrying = "This page keeps trying.";
  if (!last) return tell("bad", "The node that serves this page does not answer", keepsTrying, "No answer");
  const { asked } = last.answer;
  const rest = `Below is what it knew at ${time(last.at)}. ${keepsTrying}`;
  tell("bad", `Node ${asked}, which serves this page, does not answer`, rest, "No answer");
  const others = elsewhere(last.answer, location).map(([node, href]) => make("a", { href }, `node ${node}`));
  if (others.length)
    $("rest").append(" Try ", ...others.flatMap((link, i) => (i ? [" or ", link] : [link])), ".");
}

export function showFault(error) {
  tell("bad", `This page has a fault: ${error.message}`, "", "Fault");
}

export function tell(grave, headline, rest, title = headline) {
  root.dataset.state = grave;
  document.title = title;
  say($("headline"), headline);
  say($("rest"), rest);
}
