// Draws the recent numbers of lost, waiting and unacknowledged readings, stacked, with a mark for each action
// and a band for each period without a quorum.

import { make, number } from "./dom.js";
import uPlot from "./page/vendor/uplot/uPlot.esm.js";

/** An upper bound on the width of one character of a label, and the height of a label, in `rem`. */
const [CHARACTER_WIDTH, LINE_HEIGHT] = [0.52, 1.05];
const OUTAGE = "no quorum";
/** The name, the fill and the outline of each area, from the top. */
const AREAS = [
  ["unacknowledged", "led", "blue"],
  ["waiting", "warn", "over"],
  ["lost", "bad", null],
];

const rootStyle = getComputedStyle(document.documentElement);
const colour = name => () => rootStyle.getPropertyValue(`--${name}`);
const rem = () => parseFloat(rootStyle.fontSize);
/** The plot in each chart's element. */
const plots = new WeakMap();

export const createChart = () =>
  make("div", { class: "chart", role: "img", "aria-label": "Lost, waiting and unacknowledged readings over time" });

/** Redraws `chart` for one side. Both sides get the same scale. */
export function updateChart(chart, { history }, { sides, events, now_ms, history_s }) {
  const highest = Math.max(
    20,
    ...sides.flatMap(side => side.history.map(([, waiting, lost, held]) => waiting + lost + held)),
  );
  const step = 10 ** Math.floor(Math.log10(highest));
  const plot = plotOf(chart);
  const start = now_ms - history_s * 1000;
  const samples = history.filter(([at]) => at >= start);
  const rows = samples.map(([at, waiting, lost, held]) => [at - now_ms, waiting + lost + held, waiting + lost, lost]);
  plot.batch(() => {
    plot.setData([0, 1, 2, 3].map(column => rows.map(row => row[column])), false);
    plot.setScale("x", { min: start - now_ms, max: 0 });
    plot.setScale("y", { min: 0, max: Math.ceil(highest / step) * step });
  });

  const x = at => plot.valToPos(at - now_ms, "x");
  const bands = outages(samples).map(([from, to]) => {
    const width = x(to) - x(from);
    const hasRoom = width > (OUTAGE.length + 2) * CHARACTER_WIDTH * rem();
    return place("outage", { left: x(from), width }, hasRoom ? OUTAGE : "");
  });
  const [, ...tops] = rows.at(-1) ?? [0, 0, 0, 0];
  let limit = plot.valToPos(0, "y") + (LINE_HEIGHT * rem()) / 2;
  const names = [2, 1, 0].map(area => {
    const middle = plot.valToPos((tops[area] + (tops[area + 1] ?? 0)) / 2, "y");
    limit = Math.min(middle, limit - LINE_HEIGHT * rem());
    return place(`name ${AREAS[area][0]}`, { top: limit }, AREAS[area][0]);
  });
  const actions = events.filter(([at]) => at >= start).map(([at, path]) => [x(at), path.replace("/", " ")]);
  plot.under.replaceChildren(...bands);
  plot.over.replaceChildren(...names, ...marks(actions));
}

/** The plot in `chart`. All its lengths follow the window, so it is replaced when the size changes. */
function plotOf(chart) {
  const { clientWidth: width, clientHeight: height } = chart;
  if (plots.get(chart)?.width === width) return plots.get(chart);
  plots.get(chart)?.destroy();
  const axis = {
    font: `${Math.round(0.87 * rem())}px system-ui, sans-serif`,
    stroke: colour("soft"),
    ticks: { show: false },
    splits: (_plot, _axis, min, max) => [min, max],
  };
  const options = {
    width,
    height,
    pxAlign: false,
    padding: [1.5 * rem(), 8.5 * rem(), 0, 0],
    legend: { show: false },
    cursor: { show: false },
    scales: { x: { time: false }, y: { auto: false, range: (_, min, max) => [min, max] } },
    axes: [
      { ...axis, size: 1.5 * rem(), grid: { show: false }, values: (_, [min]) => [`${-min / 1000} s ago`, "now"] },
      { ...axis, size: 4.2 * rem(), grid: { stroke: colour("rule"), width: 1 }, values: (_, all) => all.map(number) },
    ],
    series: [
      {},
      ...AREAS.map(([, fill, line]) => ({ fill: colour(fill), stroke: line && colour(line), points: { show: false } })),
    ],
  };
  return plots.set(chart, new uPlot(options, [[], [], [], []], chart)).get(chart);
}

/** An element in the plot area. `lengths` are in pixels. */
function place(kind, lengths, text = "") {
  const element = make("div", { class: kind }, text);
  for (const [name, pixels] of Object.entries(lengths)) element.style[name] = `${pixels}px`;
  return element;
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
function* marks(actions) {
  let limit = Infinity;
  for (const [x, label] of actions) {
    yield place("mark", { left: x });
    const width = label.length * CHARACTER_WIDTH * rem();
    const end = Math.min(x + width / 2, limit);
    if (end < x) continue;
    yield place("action", { left: end - width, width }, label);
    limit = end - width - 4;
  }
}
