// Throughput and latency over the last hour.

import { make, setText } from "./dom.js";
import { showDrops } from "./drops.js";
import { latency, mark, rate, time } from "./numbers.js";
import { colour } from "./plot/paint.js";
import { choice } from "./toolbar.js";
import uPlot from "./vendor/uplot/uPlot.esm.js";

const HEIGHT = 148; // pixels
const GAP_INTERVALS = 2.5; // samples that are further apart are not joined
const COLOURS = ["blue", "purple", "ink", "bad"];
const FLOOR_US = 100; // the lower end of a latency axis
const TOP_US = 1e6; // the minimum upper end of a latency axis

const CHARTS = [
  {
    name: "Messages",
    wide: true,
    show: rate,
    scale: mark,
    lines: [
      ["received", m => m.received],
      ["acknowledged", m => m.acknowledgements],
      ["delivered", m => m.sent],
      ["dropped", m => m.dropped],
    ],
  },
  ...[
    ["Acknowledged", "acknowledged", "from PUBLISH to its acknowledgement"],
    ["Delivered", "delivered", "from PUBLISH to the first subscriber's socket"],
    ["Replicated", "replicated", "from proposal to commit by a quorum"],
    ["Fsync", "synced", "duration of an fsync of the write-ahead log"],
  ].map(([name, kind, title]) => ({
    name,
    title,
    isLatency: true,
    show: latency,
    scale: latency,
    lines: [
      ["p50", m => m[kind].p50],
      ["p99", m => m[kind].p99],
    ],
  })),
];

/** The charts inside `container`. `show(samples)` draws them. */
export class Charts {
  constructor(container, when) {
    this.container = container;
    this.spanMax = 60 * 60000;
    when.before(
      choice("Time span", { "1 hour": 60, "5 min": 5 }, minutes => {
        this.spanMax = minutes * 60000;
        this.show(this.all);
      }),
    );
    this.all = [];
    this.when = when; // the element that displays the selected time range
    this.samples = [];
    this.rows = []; // the samples, and a row with only a time for each gap
    this.charts = CHARTS.map(chart => {
      const values = chart.lines.map(() => make("span", { class: "value" }));
      const legend = chart.lines.map(([name], i) =>
        make("span", { class: `key l${i}` }, `${name} `, values[i]),
      );
      const frame = make("div", { class: "frame", role: "img", "aria-label": `${chart.name} over time` });
      const attributes = { class: chart.wide ? "wide" : null, title: chart.title };
      container.append(make("figure", attributes, make("figcaption", make("b", chart.name), ...legend), frame));
      return { ...chart, values, frame, plot: null };
    });
    this.drops = make("div", { id: "drops", hidden: true });
    container.firstChild.after(this.drops);
    new ResizeObserver(() => this.draw()).observe(container);
  }

  show(samples) {
    this.all = samples;
    this.samples = samples.filter(sample => samples.at(-1).time - sample.time <= this.spanMax);
    this.rows = this.samples.flatMap((sample, i) => {
      const isAfterGap = sample.time - this.samples[i - 1]?.time > sample.intervalMs * GAP_INTERVALS;
      return isAfterGap ? [{ time: sample.time - sample.intervalMs, isGap: true }, sample] : [sample];
    });
    this.container.dataset.since = this.samples[0]?.time;
    showDrops(this.drops, this.samples);
    this.draw();
  }

  /** The length of the time axis: the recorded history, but at least a minute. */
  span() {
    return Math.max(this.end() - (this.samples[0]?.time ?? 0), 60000);
  }
  end() {
    return this.samples.at(-1)?.time ?? 0;
  }

  draw() {
    if (!this.container.clientWidth) return; // another view is selected
    for (const chart of this.charts) {
      const size = { width: chart.frame.clientWidth, height: HEIGHT };
      const data = [this.rows.map(row => row.time), ...chart.lines.map(([, read]) => this.column(chart, read))];
      chart.plot ??= new uPlot({ ...this.options(chart), ...size }, data, chart.frame);
      if (chart.plot.width !== size.width) chart.plot.setSize(size);
      chart.plot.setData(data);
      this.showValues(chart);
    }
  }

  column({ isLatency }, read) {
    const hasAny = this.samples.some(read); // an all-zero line would only cover the axis
    const values = this.rows.map(row => (hasAny && !row.isGap ? read(row) : null));
    return values.map(value => (isLatency && value !== null ? Math.max(value, FLOOR_US) : value));
  }

  /** Shows the values of the sample under the pointer, or else those of the latest. */
  showValues({ plot, lines, values, show }) {
    const chosen = this.rows[plot?.cursor.idx];
    const minutes = Math.round(this.span() / 60000);
    setText(
      this.when,
      chosen ? `at ${time(chosen.time)}` : minutes > 1 ? `the last ${minutes} minutes` : "the last minute",
    );
    const row = chosen ?? this.rows.at(-1);
    lines.forEach(([, read], i) => setText(values[i], show(row && !row.isGap ? (read(row) ?? NaN) : NaN)));
  }

  options(chart) {
    const rule = { stroke: () => colour("rule"), width: 1 };
    const axis = { font: "10px system-ui, sans-serif", stroke: () => colour("soft"), ticks: { ...rule, size: 4 }, gap: 2 };
    const timeLabels = (_, times, _axis, _space, step) => times.map(at => time(at).slice(0, step < 60000 ? 8 : 5));
    const series = chart.lines.map((_, i) => ({
      stroke: () => colour(COLOURS[i]),
      width: chart.wide && i === 1 ? 2.5 : 1.5,
      pxAlign: 0,
      dash: chart.wide && i === 1 ? [3 * uPlot.pxRatio, 3 * uPlot.pxRatio] : [],
      points: { show: false, filter: isolatedPoints, size: 3, width: 0, fill: () => colour(COLOURS[i]) },
    }));
    return {
      ms: 1,
      padding: [8, 20, 0, 0],
      legend: { show: false },
      cursor: { y: false, points: { show: false }, drag: { x: false }, sync: { key: "charts" } },
      scales: {
        x: { range: () => [this.end() - this.span(), this.end()] },
        y: chart.isLatency
          ? { distr: 3, range: (_, _least, most) => [FLOOR_US, 10 ** Math.ceil(Math.log10(Math.max(most, TOP_US)))] }
          : { range: (_, _least, most) => [0, uPlot.rangeNum(0, Math.max(most, 1), 0.1, true)[1]] },
      },
      axes: [
        { ...axis, grid: { show: false }, size: 20, space: 64, values: timeLabels },
        {
          ...axis,
          grid: rule,
          size: 44,
          values: (_, marks) => marks.map(value => chart.scale(value)),
          ...(chart.isLatency && { splits: everyOtherDecade, filter: (_, marks) => marks }),
        },
      ],
      series: [{}, ...series],
      hooks: { setCursor: [() => this.showValues(chart)] },
    };
  }
}

function everyOtherDecade(_plot, _axis, least, most) {
  const marks = [];
  for (let value = least; value <= most; value *= 100) marks.push(value);
  return marks;
}

/** The indexes of the values without a neighbour, which no line would show. */
function isolatedPoints({ data }, series) {
  const has = i => Number.isFinite(data[series][i]);
  return [...data[0].keys()].filter(i => has(i) && !has(i - 1) && !has(i + 1));
}
