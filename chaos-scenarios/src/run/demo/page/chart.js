// Draws the recent numbers of lost, waiting and unacknowledged readings, stacked, with a mark for each action
// and a band for each period without a quorum.

import { draw, number } from "./dom.js";

const [LEFT, RIGHT, TOP, BOTTOM] = [52, 540, 20, 132];
/** An upper bound on the width of one character of a label. */
const CHARACTER_WIDTH = 8;
const OUTAGE = "no quorum";

export const createChart = () =>
  draw("svg", {
    class: "chart",
    viewBox: "0 0 660 154",
    role: "img",
    "aria-label": "Lost, waiting and unacknowledged readings over time",
  });

/** Redraws `chart` for one side. Both sides get the same scale. */
export function updateChart(chart, { history }, { sides, events, now_ms, history_s }) {
  const highest = Math.max(
    20,
    ...sides.flatMap(side => side.history.map(([, waiting, lost, held]) => waiting + lost + held)),
  );
  const step = 10 ** Math.floor(Math.log10(highest));
  const scale = Math.ceil(highest / step) * step;
  const x = at => RIGHT - ((now_ms - at) / 1000 / history_s) * (RIGHT - LEFT);
  const y = count => BOTTOM - (count / scale) * (BOTTOM - TOP);
  const samples = history.filter(([at]) => x(at) >= LEFT);
  const area = (kind, height) => {
    const points = samples.map(([at, ...counts]) => `${x(at)},${y(height(...counts))}`);
    const corner = index => (samples.length ? `${x(samples.at(index)[0])},${BOTTOM}` : "");
    return draw("polygon", { class: kind, points: [corner(0), ...points, corner(-1)].join(" ") });
  };
  const text = (x, y, anchor, content, kind = "") =>
    draw("text", { x, y, "text-anchor": anchor, class: kind }, content);
  const [, waiting = 0, lost = 0, held = 0] = samples.at(-1) ?? [];
  const lostY = Math.min(y(lost / 2), BOTTOM - 5);
  const waitingY = Math.min(y(lost + waiting / 2), lostY - 16);
  const heldY = Math.min(y(lost + waiting + held / 2), waitingY - 16);
  const bands = outages(samples).map(period => period.map(x));
  chart.replaceChildren(
    ...bands.map(([from, to]) =>
      draw("rect", { class: "outage", x: from, y: TOP, width: to - from, height: BOTTOM - TOP }),
    ),
    area("unacknowledged", (waiting, lost, held) => waiting + lost + held),
    area("waiting", (waiting, lost) => waiting + lost),
    area("lost", (_, lost) => lost),
    draw("path", { class: "axis", d: `M${LEFT},${TOP}H${RIGHT}M${LEFT},${BOTTOM}H${RIGHT}` }),
    text(LEFT - 6, TOP, "end", number(scale)),
    text(LEFT - 6, BOTTOM, "end", "0"),
    text(LEFT, BOTTOM + 11, "start", `${history_s} s ago`),
    text(RIGHT, BOTTOM + 11, "end", "now"),
    ...bands
      .filter(([from, to]) => to - from > (OUTAGE.length + 2) * CHARACTER_WIDTH)
      .map(([from]) => text(from + 4, TOP + 10, "start", OUTAGE, "outage")),
    text(RIGHT + 6, heldY, "start", "unacknowledged", "unacknowledged"),
    text(RIGHT + 6, waitingY, "start", "waiting", "waiting"),
    text(RIGHT + 6, lostY, "start", "lost", "lost"),
    ...marks(
      events.map(([at, path]) => [x(at), path.replace("/", " ")]),
      text,
    ),
  );
}

/** The first and the last time of each period without a quorum. */
function outages(samples) {
  const periods = [];
  let lackedQuorum = false;
  for (const [at, , , , lacksQuorum] of samples) {
    if (lackedQuorum) periods.at(-1)[1] = at;
    else if (lacksQuorum) periods.push([at, at]);
    lackedQuorum = lacksQuorum;
  }
  return periods;
}

/** The marks of the actions, newest first. A label that would overlap a newer label is left out. */
function* marks(actions, text) {
  let limit = Infinity;
  for (const [x, label] of actions.filter(([x]) => x >= LEFT)) {
    yield draw("path", { class: "mark", d: `M${x},${TOP - 4}V${BOTTOM}` });
    const width = label.length * CHARACTER_WIDTH;
    const end = Math.min(x + width / 2, limit);
    if (end < x) continue;
    yield text(end - width / 2, TOP - 12, "middle", label, "action");
    limit = end - width - 4;
  }
}
