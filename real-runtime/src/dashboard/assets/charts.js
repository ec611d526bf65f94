// Throughput and latency over the last minutes.

import { draw, make, say } from "./dom.js";
import { WINDOW_MS } from "./history.js";
import { latency, mark, rate, time } from "./numbers.js";

const HIGH = 84; // pixels
const GUTTER = 42; // pixels: room for the scale
const FLOOR_US = 100; // where the scale of a latency begins
const TOP_US = 1e6; // and where it ends at least
const GAP_MS = 5000; // a longer silence interrupts the line

const CHARTS = [
  {
    name: "Messages",
    wide: true,
    show: rate,
    scale: mark,
    lines: [
      ["received", m => m.received],
      ["acknowledged", m => m.answered],
      ["delivered", m => m.sent],
      ["dropped", m => m.dropped],
    ],
  },
  ...[
    ["Acknowledged", "acknowledged", "from PUBLISH to its acknowledgement"],
    ["Delivered", "delivered", "from PUBLISH to the first subscriber's socket"],
    ["Replicated", "replicated", "until a majority has an entry"],
    ["On disk", "synced", "a write to disk"],
  ].map(([name, way, title]) => ({
    name,
    title,
    isLatency: true,
    show: latency,
    scale: latency,
    lines: [
      ["p50", m => m[way].p50],
      ["p99", m => m[way].p99],
    ],
  })),
];

/** The charts in `place`. `show(moments)` draws them. */
export class Charts {
  constructor(place, when) {
    this.when = when; // the element that says which time is shown
    this.moments = [];
    this.pointed = null; // the time under the pointer
    this.charts = CHARTS.map(chart => {
      const values = chart.lines.map(() => make("span", { class: "value" }));
      const legend = chart.lines.map(([name], i) =>
        make("span", { class: "key" }, swatch(i), `${name} `, values[i]),
      );
      const svg = draw("svg", {
        height: HIGH,
        role: "img",
        "aria-label": `${chart.name} over the last minutes`,
      });
      svg.addEventListener("pointermove", event =>
        this.point((event.offsetX - GUTTER) / (svg.clientWidth - GUTTER)),
      );
      svg.addEventListener("pointerleave", () => this.point(null));
      const look = { class: chart.wide ? "wide" : null, title: chart.title };
      place.append(make("figure", look, make("figcaption", make("b", chart.name), ...legend), svg));
      return { ...chart, values, svg };
    });
    new ResizeObserver(() => this.draw()).observe(place);
  }

  show(moments) {
    this.moments = moments;
    this.draw();
  }

  /** Chooses the moment at a part of the width, or none. */
  point(part) {
    this.pointed = part === null ? null : this.end() - (1 - Math.max(part, 0)) * this.span();
    this.draw();
  }

  /** How much time is shown: what is known, but a minute at least. */
  span() {
    return Math.min(Math.max(this.end() - (this.moments[0]?.time ?? 0), 60000), WINDOW_MS);
  }
  end() {
    return this.moments.at(-1)?.time ?? 0;
  }

  draw() {
    const near = (a, b) => (Math.abs(a.time - this.pointed) < Math.abs(b.time - this.pointed) ? a : b);
    const chosen = this.pointed !== null && this.moments.length ? this.moments.reduce(near) : null;
    const minutes = Math.round(this.span() / 60000);
    say(
      this.when,
      chosen ? `at ${time(chosen.time)}` : minutes > 1 ? `the last ${minutes} minutes` : "the last minute",
    );
    for (const chart of this.charts) this.drawOne(chart, chosen);
  }

  drawOne({ svg, lines, values, show, scale, isLatency }, chosen) {
    const width = svg.clientWidth || 300;
    const x = time => (width - ((width - GUTTER) * (this.end() - time)) / this.span()).toFixed(1);
    const most = Math.max(
      ...this.moments.flatMap(moment => lines.map(([, read]) => read(moment) ?? 0)),
      isLatency ? TOP_US : 1,
    );
    const { y, grid } = isLatency ? logarithmic(most) : linear(most);
    const rules = grid.map(value => draw("path", { d: `M${GUTTER} ${y(value)}H${width}`, class: "grid" }));
    const labels = grid.map(value => draw("text", { x: GUTTER - 5, y: +y(value) + 3 }, scale(value)));
    const paths = lines.map(([, read], i) => {
      const hasAny = this.moments.some(read); // a line of zeros would only colour the scale
      const places = this.moments.map(m => ({
        time: m.time,
        x: x(m.time),
        y: read(m) === null ? null : y(read(m)),
      }));
      return draw("path", { d: hasAny ? path(places) : "", class: `line l${i}` });
    });
    const cursor = chosen ? [draw("path", { d: `M${x(chosen.time)} 0V${HIGH}`, class: "cursor" })] : [];
    svg.replaceChildren(...rules, ...paths, ...labels, ...cursor);
    lines.forEach(([, read], i) =>
      say(values[i], this.moments.length ? show(read(chosen ?? this.moments.at(-1)) ?? NaN) : "–"),
    );
  }
}

const swatch = i =>
  draw(
    "svg",
    { width: 12, height: 8, "aria-hidden": "true" },
    draw("path", { d: "M0 4H12", class: `line l${i}` }),
  );

function linear(most) {
  const step = 10 ** Math.floor(Math.log10(most));
  const top = [1, 2, 5, 10].map(n => n * step).find(n => n >= most);
  return { y: value => (HIGH - 5 - (value / top) * (HIGH - 14)).toFixed(1), grid: [0, top / 2, top] };
}

function logarithmic(most) {
  const decades = Math.ceil(Math.log10(most / FLOOR_US) - 1e-9);
  const y = value =>
    (HIGH - 5 - (Math.max(Math.log10(value / FLOOR_US), 0) / decades) * (HIGH - 14)).toFixed(1);
  const grid = Array.from({ length: decades + 1 }, (_, i) => FLOOR_US * 10 ** i);
  return { y, grid: grid.filter((_, i) => i % 2 === 0 || decades < 3) };
}

/** A line that is interrupted where nothing is known. A place on its own is a dot. */
function path(places) {
  let last = -Infinity;
  let d = "";
  for (const { time, x, y } of places) {
    if (y !== null) d += time - last > GAP_MS ? `M${x} ${y}h0` : `L${x} ${y}`;
    last = y === null ? -Infinity : time;
  }
  return d;
}
