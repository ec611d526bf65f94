// Throughput and latency over the last hour.

import { draw, make, setText } from "./dom.js";
import { showDrops } from "./drops.js";
import { date, latency, mark, rate, time } from "./numbers.js";
import { choice } from "./toolbar.js";

const HEIGHT = 130; // pixels
const AXIS = 14; // pixels below the plot, for the time labels
const TICK_SPACING_MIN = 64; // pixels
const TICK_STEPS_S = [10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 10800, 21600];
const GAP_INTERVALS = 2.5; // samples that are further apart are not joined
const DAY_S = 86400;
const GUTTER = 42; // pixels reserved for the axis labels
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
    this.pointed = null; // the time under the pointer
    this.charts = CHARTS.map(chart => {
      const values = chart.lines.map(() => make("span", { class: "value" }));
      const legend = chart.lines.map(([name], i) =>
        make("span", { class: "key" }, swatch(i), `${name} `, values[i]),
      );
      const svg = draw("svg", {
        height: HEIGHT + AXIS,
        role: "img",
        "aria-label": `${chart.name} over time`,
      });
      svg.addEventListener("pointermove", event =>
        this.point((event.offsetX - GUTTER) / (svg.clientWidth - GUTTER)),
      );
      svg.addEventListener("pointerleave", () => this.point(null));
      const attributes = { class: chart.wide ? "wide" : null, title: chart.title };
      container.append(make("figure", attributes, make("figcaption", make("b", chart.name), ...legend), svg));
      return { ...chart, values, svg };
    });
    this.drops = make("div", { id: "drops", hidden: true });
    container.firstChild.after(this.drops);
    new ResizeObserver(() => this.draw()).observe(container);
  }

  show(samples) {
    this.all = samples;
    this.samples = samples.filter(sample => samples.at(-1).time - sample.time <= this.spanMax);
    this.container.dataset.since = this.samples[0]?.time;
    showDrops(this.drops, this.samples);
    this.draw();
  }

  /** Selects the sample at this fraction of the chart's width. `null` clears the selection. */
  point(part) {
    this.pointed = part === null ? null : this.end() - (1 - Math.max(part, 0)) * this.span();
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
    const near = (a, b) => (Math.abs(a.time - this.pointed) < Math.abs(b.time - this.pointed) ? a : b);
    const chosen = this.pointed !== null && this.samples.length ? this.samples.reduce(near) : null;
    const minutes = Math.round(this.span() / 60000);
    setText(
      this.when,
      chosen ? `at ${time(chosen.time)}` : minutes > 1 ? `the last ${minutes} minutes` : "the last minute",
    );
    for (const chart of this.charts) this.drawOne(chart, chosen);
  }

  drawOne({ svg, lines, values, show, scale, isLatency }, chosen) {
    const width = svg.clientWidth || 300;
    const x = time => (width - ((width - GUTTER) * (this.end() - time)) / this.span()).toFixed(1);
    const most = Math.max(
      ...this.samples.flatMap(sample => lines.map(([, read]) => read(sample) ?? 0)),
      isLatency ? TOP_US : 1,
    );
    const { y, grid } = isLatency ? logarithmic(most) : linear(most);
    const rules = grid.map(value => draw("path", { d: `M${GUTTER} ${y(value)}H${width}`, class: "grid" }));
    const labels = grid.map(value => draw("text", { x: GUTTER - 5, y: +y(value) + 3 }, scale(value)));
    const paths = lines.map(([, read], i) => {
      const hasAny = this.samples.some(read); // an all-zero line would only cover the axis
      const points = this.samples.map(m => ({
        time: m.time,
        gapMs: m.intervalMs * GAP_INTERVALS,
        x: x(m.time),
        y: read(m) === null ? null : y(read(m)),
      }));
      return draw("path", { d: hasAny ? path(points) : "", class: `line l${i}` });
    });
    const cursor = chosen ? [draw("path", { d: `M${x(chosen.time)} 0V${HEIGHT}`, class: "cursor" })] : [];
    svg.replaceChildren(...rules, ...paths, ...labels, ...timeAxis(this.end(), this.span(), width, HEIGHT, x), ...cursor);
    lines.forEach(([, read], i) =>
      setText(values[i], this.samples.length ? show(read(chosen ?? this.samples.at(-1)) ?? NaN) : "–"),
    );
  }
}

const swatch = i =>
  draw(
    "svg",
    { width: 12, height: 8, "aria-hidden": "true" },
    draw("path", { d: "M0 4H12", class: `line l${i}` }),
  );

/** The ticks and labels of a time axis that ends at `end`. `x` maps a time to its position. */
function timeAxis(end, span, width, height, x) {
  const secondsMin = (TICK_SPACING_MIN * span) / 1000 / Math.max(width - x(end - span), 1);
  const step = (TICK_STEPS_S.find(seconds => seconds >= secondsMin) ?? Math.ceil(secondsMin / DAY_S) * DAY_S) * 1000;
  const parts = [];
  for (let at = Math.ceil((end - span) / step) * step; end && at <= end; at += step) {
    const label = step < 60000 ? time(at) : step < DAY_S * 1000 ? time(at).slice(0, -3) : date(at);
    parts.push(draw("path", { d: `M${x(at)} ${height - 5}v5`, class: "tick" }));
    // A label that is centred on the right edge would be clipped.
    if (width - x(at) >= label.length * 3)
      parts.push(draw("text", { x: x(at), y: height + AXIS - 3, class: "time" }, label));
  }
  return parts;
}

function linear(most) {
  const step = 10 ** Math.floor(Math.log10(most));
  const top = [1, 2, 5, 10].map(n => n * step).find(n => n >= most);
  return { y: value => (HEIGHT - 5 - (value / top) * (HEIGHT - 14)).toFixed(1), grid: [0, top / 2, top] };
}

function logarithmic(most) {
  const decades = Math.ceil(Math.log10(most / FLOOR_US) - 1e-9);
  const y = value =>
    (HEIGHT - 5 - (Math.max(Math.log10(value / FLOOR_US), 0) / decades) * (HEIGHT - 14)).toFixed(1);
  const grid = Array.from({ length: decades + 1 }, (_, i) => FLOOR_US * 10 ** i);
  return { y, grid: grid.filter((_, i) => i % 2 === 0 || decades < 3) };
}

/** The SVG path through `points`, broken where data is missing. An isolated point is drawn as a dot. */
function path(points) {
  let last = -Infinity;
  let d = "";
  for (const { time, gapMs, x, y } of points) {
    if (y !== null) d += time - last > gapMs ? `M${x} ${y}h0` : `L${x} ${y}`;
    last = y === null ? -Infinity : time;
  }
  return d;
}
