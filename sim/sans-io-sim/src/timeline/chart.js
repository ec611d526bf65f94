// ---- The chart ----
// Time runs downwards. Every change redraws the visible part, so the size of the run hardly matters.
const ROW_MIN = 18, ROW_MAX = 38, ROW_SCROLLING = 20, LABEL_HEIGHT = 14; // pixels
const ARROWS_MAX = 600; // in the view to scale
const TONES = { fault: "fault", loss: "bad", "disk-error": "bad", diverged: "bad", leader: "leader" };
// The kinds of rows at which a span can start and end, in the order of preference.
const START_KINDS = { role: ["leader", "role", "end"], down: ["down", "fault"] }, END_KINDS = { role: ["leader", "role", "down", "fault"] };

// The current picture. `targets` are the rectangles and lines that react to the pointer.
let width, height, gutter, rowHeight, layers, columns, targets;

const ruler = document.createElement("canvas").getContext("2d");
function textWidth(text, style) {
  ruler.font = `${style.includes("strong") ? 600 : 400} ${style.includes("soft") ? 11 : 12}px system-ui, sans-serif`;
  return ruler.measureText(text).width;
}
function fitText(text, style, room) {
  text = clip(text, 400).replace(/\s+/g, " ");
  if (textWidth(text, style) <= room) return text;
  while (text && textWidth(text + "…", style) > room) text = text.slice(0, -1 - (text.length >> 5));
  return text + "…";
}

// Chooses the rows of the current mode. The key events are the most important events that fit.
function layOut() {
  const scroller = $("scroller");
  root.dataset.view = view.mode;
  height = scroller.clientHeight;
  if (view.mode === "key") {
    const fitting = byImportance.slice(0, Math.max(Math.floor(height / ROW_MIN), 1));
    view.rows = [...new Set([...fitting, ...view.expanded])].sort((a, b) => a.index - b.index);
    rowHeight = clamp(Math.floor(height / view.rows.length), ROW_MIN, ROW_MAX);
  } else {
    view.rows = events;
    rowHeight = ROW_SCROLLING;
  }
  $("content").style.height = Math.max(view.mode === "scale" ? 0 : view.rows.length * rowHeight, height) + "px";
  $("chart").style.height = height + "px";
}

function draw() {
  const chart = $("chart");
  width = $("scroller").clientWidth;
  gutter = view.mode === "key" ? 186 : 112;
  targets = [];
  chart.replaceChildren();
  const hatch = svg(chart, "pattern", { id: "hatch", width: 5, height: 5, patternUnits: "userSpaceOnUse", patternTransform: "rotate(45)" });
  svg(hatch, "rect", { width: 2, height: 5, fill: "var(--down)" });
  layers = Object.fromEntries(["rows", "bands", "arrows", "labels", "marks"].map(name => [name, svg(chart, "g", {})]));
  drawLanes();
  const drawn = view.mode === "scale" ? drawToScale() : drawRows();
  root.dataset.state ??= "drawn";
  Object.assign(root.dataset, {
    arrows: drawn.filter(e => e.kind === "arrow").length, arrowsGiven: arrows.length, lanes: lanes.length,
    violations: drawn.filter(e => e.violation).length,
  });
}

function drawLanes() {
  const room = width - gutter, weights = view.wideLanes.map((wide, lane) => !wide ? 0.35 : isNode(lane) ? 1 : 0.7);
  const unit = room / weights.reduce((a, b) => a + b, 0);
  let left = gutter;
  columns = weights.map((weight, lane) => {
    const column = { width: weight * unit, x: Math.round(left + weight * unit / 2) + 0.5 }, title = $("lanes").children[lane];
    svg(layers.bands, "line", { class: "lane", x1: column.x, x2: column.x, y1: 0, y2: height });
    Object.assign(title.style, { left: left + "px", width: column.width + "px" });
    title.classList.toggle("narrow", column.width < 56);
    left += column.width;
    return column;
  });
}

function drawSpan(span, top, bottom) {
  [top, bottom] = [Math.max(top, -5), Math.min(bottom, height + 5)];
  if (bottom <= top || span.kind === "violation") return;
  const style = span.kind === "role" ? roleStyles.get(span.label) : "band-" + span.kind;
  for (const lane of span.lanes.length ? span.lanes : lanes.keys()) {
    if (span.kind === "connection" && isNode(lane)) continue;
    const wanted = { "band-fault": 26, "band-down": 9, "band-leader": 4 }[style] ?? 2;
    const half = Math.min(wanted, columns[lane].width / 2), x = columns[lane].x - half;
    svg(layers.bands, "rect", { class: style, x, y: top, width: 2 * half, height: bottom - top });
    targets.push({ span, x1: x - 2, x2: x + 2 * half + 2, y1: top, y2: bottom });
  }
}

// A lost message ends early, in a cross.
function arrowEnds(arrow) {
  const [from, to] = arrow.lanes.map(lane => columns[lane]?.x ?? width);
  return [from, arrow.lost ? from + (to - from) * 0.7 : to];
}

// With `rowY`, the arrow runs along its row, and bends only near its ends.
function drawArrow(arrow, y1, y2, rowY) {
  const [x1, x2] = arrowEnds(arrow), bend = clamp((x2 - x1) / 3, -13, 13);
  const points = [[x1, y1], ...rowY === undefined ? [] : [[x1 + bend, rowY], [x2 - bend, rowY]]], [lastX, lastY] = points.at(-1);
  const length = Math.hypot(x2 - lastX, y2 - lastY) || 1, dx = (x2 - lastX) / length, dy = (y2 - lastY) / length;
  const tip = arrow.violation && arrow.atArrival ? 8 : 0, peer = arrow.lanes.every(isNode);
  const point = (back, aside) => `${x2 - dx * (back + tip) - dy * aside} ${y2 - dy * (back + tip) + dx * aside}`;
  const head = arrow.lost ? `M${point(4, 4)}L${point(-4, -4)}M${point(4, -4)}L${point(-4, 4)}`
    : `M${point(8, 3)}L${point(1, 0)}L${point(8, -3)}${peer ? "" : "z"}`;
  const style = ["arrow", peer && "peer", arrow.importance && "key", arrow.guilty && "guilty"].filter(Boolean).join(" ");
  svg(layers.arrows, "path", { class: style + (arrow.lost ? " shaft lost" : " shaft"), d: `M${points.join("L")}L${point(1, 0)}` });
  svg(layers.marks, "path", { class: style, d: head });
}

function markShape(kind, x, y, r) {
  if (kind === "disk" || kind === "disk-error") return `M${x - r} ${y - r}h${2 * r}v${2 * r}h${-2 * r}z`;
  if (kind === "leader") return `M${x} ${y - r - 3}l${r + 3} ${2 * r + 4}h${-2 * r - 6}z`;
  if (kind === "loss") return `M${x} ${y + r + 3}l${r + 3} ${-2 * r - 4}h${-2 * r - 6}z`;
  if (kind === "fault") return `M${x} ${y - r - 2}l${r + 2} ${r + 2}l${-r - 2} ${r + 2}l${-r - 2} ${-r - 2}z`;
  return `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0z`;
}

function drawMark(mark, y) {
  if (!mark.lanes.length || mark.violation) return;
  const style = TONES[mark.kind] ? "tone-" + TONES[mark.kind] : mark.importance ? "key" : "";
  svg(layers.marks, "path", { class: "mark " + style, d: markShape(mark.kind, anchorX(mark), y, mark.importance ? 4.5 : 3.5) });
}

// A violation that names no client and no node has no cross.
function drawCross(event, y) {
  if (!event.lanes.length) return;
  const x = anchorX(event);
  svg(layers.marks, "circle", { class: "cross", cx: x, cy: y, r: 8.5 });
  svg(layers.marks, "path", { class: "cross-lines", d: `M${x - 3.5} ${y - 3.5}l7 7m0-7l-7 7` });
}

// The position of the lane on which the event is at its time `at`.
const anchorX = event => columns[event.lanes[event.atArrival ? 1 : 0]]?.x ?? gutter;

function labelStyle(event) {
  if (event.kind === "violation") return "strong text-violation";
  const tone = event.guilty ? "bad" : TONES[event.kind];
  return tone ? "strong text-" + tone : event.importance > 1 ? "" : "soft";
}

function drawLabel(event, text, style, x, y) {
  const plate = style.includes("violation") ? "violation" : view.matches.has(event) ? "found" : "", pad = plate === "violation" ? 2 : 0;
  const box = { x: x - 2 - pad, y: y - 7 - pad / 2, width: textWidth(text, style) + 4 + 2 * pad, height: LABEL_HEIGHT + pad };
  svg(layers.labels, "rect", { class: "plate " + plate, rx: 3, ...box });
  svg(layers.labels, "text", { class: style, x, y: y + 4 }, text);
  targets.push({ event, isLabel: true, x1: box.x, x2: box.x + box.width, y1: box.y, y2: box.y + box.height });
}

function drawBadge(event, x, y) {
  svg(layers.marks, "circle", { class: "badge" + (event.guilty ? " guilty" : ""), cx: x, cy: y, r: 8 });
  svg(layers.marks, "text", { class: "number", x, y: y + 3.5 }, event.step);
}

// ---- One row for each event ----
function drawRows() {
  const { rows } = view, scrolled = $("scroller").scrollTop;
  const top = row => row * rowHeight - scrolled, middle = row => top(row) + rowHeight / 2;
  const first = Math.floor(scrolled / rowHeight), visible = rows.slice(first, Math.ceil((scrolled + height) / rowHeight));
  if (!visible.length) return [];
  const overlaps = item => item.until >= visible[0].at && item.from <= visible.at(-1).at;
  const rowsBefore = at => partitionPoint(rows, e => e.at < at), rowsUntil = at => partitionPoint(rows, e => e.at <= at);

  // A span starts or ends at a simultaneous event of its lanes, or else between two rows.
  function spanEdge(span, at, isStart) {
    const start = rowsBefore(at), simultaneous = rows.slice(start, rowsUntil(at));
    const isOwn = e => e.kind !== "arrow" && (!span.lanes.length || span.lanes.includes(e.lanes[0]));
    const kinds = isStart ? START_KINDS[span.kind] ?? [span.kind] : END_KINDS[span.kind] ?? ["end"];
    const offset = kinds.map(kind => simultaneous.findIndex(e => isOwn(e) && e.kind === kind)).find(found => found >= 0);
    const outlastsRun = !isStart && span.from >= run.until_us;
    return offset !== undefined && !outlastsRun ? middle(start + offset) : top(isStart ? start : start + simultaneous.length);
  }
  for (const span of spans.filter(overlaps)) drawSpan(span, spanEdge(span, span.from, true), spanEdge(span, span.until, false));

  // An arrow passes the rows that lie between its departure and its arrival.
  const arrowY = row => middle(row) + 6;
  rows.forEach((event, row) => {
    if (event.kind !== "arrow" || !overlaps(event)) return;
    const departure = rowsUntil(event.from), arrival = rowsBefore(event.until);
    drawArrow(event, departure < row ? top(departure) + 1 : arrowY(row), arrival > row + 1 ? top(arrival) - 1 : arrowY(row), arrowY(row));
  });

  visible.forEach((event, offset) => {
    const row = first + offset, y = middle(row), box = { x: 1, y: top(row), width: width - 2, height: rowHeight };
    if (event.violation || row % 2) svg(layers.rows, "rect", { class: event.violation ? "row-violation" : "stripe", ...box });
    if (event === view.selected) svg(layers.rows, "rect", { class: "row-selected", rx: 3, ...box });
    targets.push({ event, x1: 0, x2: width, y1: box.y, y2: box.y + rowHeight });
    if (event.step) drawBadge(event, 18, y);
    svg(layers.labels, "text", { class: "time" + (event.importance ? "" : " soft"), x: 104, y: y + 4 }, seconds(event.at));
    if (view.mode === "key") drawHiddenCount(row, box.y);
    const coversLane = drawRowLabel(event, y, rowChanges(row));
    if (event.kind !== "arrow" && !coversLane) drawMark(event, y);
    if (event.violation && !coversLane) drawCross(event, event.kind === "arrow" ? arrowY(row) - 2 : y);
  });
  return visible;
}

// A dotted line separates rows that are far apart in time. A link expands the events before a row.
function drawHiddenCount(row, y) {
  const event = view.rows[row], previous = view.rows[row - 1], hidden = event.index - (previous?.index ?? -1) - 1;
  if (previous && event.at - previous.at > 20 * medianLatency) svg(layers.rows, "line", { class: "gap", x1: 0, x2: width, y1: y, y2: y });
  if (!hidden) return;
  svg(layers.labels, "text", { class: "link", x: 114, y: y + rowHeight / 2 + 4 }, `↑ ${hidden}${hidden < 10000 ? " more" : ""}`);
  targets.push({ expands: event, x1: 110, x2: gutter, y1: y, y2: y + rowHeight });
}

// The state changes that a key event caused. Simultaneous events of a node list them once.
function rowChanges(row) {
  const laneOf = e => e.kind === "arrow" && !e.atArrival ? undefined : e.lanes.at(-1);
  const event = view.rows[row], isSame = other => other.at === event.at && laneOf(other) === laneOf(event);
  const simultaneous = view.rows.slice(partitionPoint(view.rows, e => e.at < event.at)).filter(isSame);
  const owner = simultaneous.find(e => !["fault", "down", "loss", "violation"].includes(e.kind));
  if (view.mode !== "key" || owner !== event || simultaneous.some(e => e.kind === "state")) return "";
  const changes = changesAt(laneOf(event), event.at);
  return changes && event.kind === "arrow" ? `${lanes[laneOf(event)].name}: ${changes}` : changes;
}

// A label has its row to itself. It is above its arrow, or beside its mark. The verdict or the state
// changes follow, in the larger space that remains. Returns whether the label covers the event's mark.
function drawRowLabel(event, y, changes) {
  const style = labelStyle(event), anchor = anchorX(event), left = gutter + 4, right = width - 8, isArrow = event.kind === "arrow";
  const [suffix, suffixStyle] = isArrow && event.violation ? [event.violation.label, "strong text-violation"] : [changes, "soft"];
  const needed = textWidth(clip(event.label, 400), style), after = right - anchor - 17, before = anchor - 17 - left;
  let isAfter = anchor <= Math.min(...isArrow ? arrowEnds(event) : [anchor]);
  if (!isArrow) isAfter = needed <= after || after >= before;
  // A label covers its own lane only if it fits on neither side.
  const text = fitText(event.label, style, right - left), w = textWidth(text, style);
  const x = clamp(isAfter ? anchor + 17 : anchor - 17 - w, left, right - w);
  const covers = !isArrow && x < anchor + 8 && x + w > anchor - 8;
  if (isArrow) y -= 3;
  drawLabel(event, text, style, x, y);
  const start = Math.max(x + w, anchor + 6) + 12, end = Math.min(x, anchor - 6) - 12;
  const fitsAfter = textWidth(clip(suffix, 400), suffixStyle) <= right - start || right - start >= end - left;
  const room = fitsAfter ? right - start : end - left;
  if (suffix && room > 60) {
    const shown = fitText(suffix, suffixStyle, room);
    drawLabel(event, shown, suffixStyle, fitsAfter ? start : end - textWidth(shown, suffixStyle), y);
  }
  return covers;
}

// ---- Linear time ----
function drawToScale() {
  const y = at => (at - view.from) / (view.until - view.from) * height;
  const overlaps = item => item.until >= view.from && item.from <= view.until;
  const rank = e => e === view.selected ? 10 : e.importance || (view.matches.has(e) ? 0.5 : 0);
  const visible = events.filter(e => overlaps(e) && (e.kind !== "state" || rank(e))), isCrowded = visible.length > ARROWS_MAX;
  const drawn = visible.filter(e => !isCrowded || rank(e)).sort((a, b) => rank(b) - rank(a)).slice(0, ARROWS_MAX);
  for (const span of spans.filter(overlaps)) drawSpan(span, y(span.from), Math.max(y(span.until), y(span.from) + 2));
  if (isCrowded) drawDensity(visible, y);
  drawTicks(y);
  const taken = [];
  for (const event of drawn) {
    const [x1, x2] = event.kind === "arrow" ? arrowEnds(event) : [anchorX(event), anchorX(event)];
    const line = { x1, x2, y1: y(event.from), y2: y(event.until) };
    if (event === view.selected || view.matches.has(event)) svg(layers.rows, "line", { class: "highlight", ...line });
    if (event.kind === "arrow") drawArrow(event, line.y1, line.y2); else drawMark(event, line.y1);
    if (event.violation) {
      svg(layers.bands, "line", { class: "violation-line", x1: gutter, x2: width, y1: y(event.at), y2: y(event.at) });
      drawCross(event, y(event.at));
    }
    targets.push({ event, isLine: true, ...line });
    drawLabelIfFree(event, y(event.at), taken);
  }
  drawOverview();
  return drawn;
}

// Labels are placed in the order of importance, and left out where they would overlap.
function drawLabelIfFree(event, y, taken) {
  const style = labelStyle(event), text = fitText(event.label, style, 300), badge = event.step ? 21 : 0;
  const w = textWidth(text, style) + badge, anchor = anchorX(event), sides = [anchor + 14, anchor - 14 - w];
  if (event.kind === "arrow" && anchor > Math.min(...arrowEnds(event))) sides.reverse();
  const spots = (event.kind === "arrow" ? [-9, 10] : [0, -14, 14]).flatMap(dy => sides.map(x => ({ x, y: y + dy, w })));
  const isFree = s => s.x >= gutter && s.x + w <= width && s.y > 6 && s.y < height - 6
    && !taken.some(t => Math.abs(t.y - s.y) <= LABEL_HEIGHT && t.x < s.x + w + 6 && s.x < t.x + t.w + 6);
  const spot = spots.find(isFree);
  if (!spot) return;
  taken.push(spot);
  if (badge) drawBadge(event, spot.x + 8, spot.y);
  drawLabel(event, text, style, spot.x + badge, spot.y);
}

function drawTicks(y) {
  const least = 50 * (view.until - view.from) / Math.max(height, 1), power = 10 ** Math.floor(Math.log10(least));
  const step = Math.max([1, 2, 5, 10].find(n => n * power >= least) * power, 1);
  for (let at = Math.ceil(view.from / step) * step; at <= view.until; at += step) {
    const digits = clamp(6 - Math.floor(Math.log10(step) + 1e-9), 0, 6);
    svg(layers.rows, "line", { class: "tick", x1: gutter - 6, x2: gutter + 6, y1: y(at), y2: y(at) });
    svg(layers.labels, "text", { class: "time soft", x: gutter - 10, y: y(at) + 4 }, seconds(at, digits));
  }
}

// Too many events to tell apart are shown as the width of their lanes.
function drawDensity(visible, y) {
  const bins = lanes.map(() => new Uint32Array(Math.ceil(height / 4) + 1));
  let most = 1;
  for (const event of visible) for (const lane of event.lanes) {
    if (bins[lane]) most = Math.max(most, ++bins[lane][clamp(Math.floor(y(event.at) / 4), 0, bins[lane].length - 1)]);
  }
  bins.forEach((counts, lane) => svg(layers.bands, "path", { class: "density", d: [...counts].map((n, bin) => {
    const half = Math.sqrt(n / most) * Math.min(columns[lane].width, 70) * 0.4;
    return n ? `M${columns[lane].x - half} ${bin * 4}h${2 * half}v4h${-2 * half}z` : "";
  }).join("") }));
}

// The whole run in a strip: the faults, the visible part, the steps and the violation.
function drawOverview() {
  const strip = $("overview"), y = at => (at - run.from_us) / runLength * height;
  const bar = (style, { from, until }) => svg(strip, "rect", { class: style, width: 36, y: y(from), height: Math.max(y(until) - y(from), 2) });
  strip.replaceChildren();
  for (const span of spans) if (span.kind === "fault" || span.kind === "down") bar("band-" + span.kind, span);
  bar("window", view);
  for (const cause of causes) svg(strip, "circle", { class: "badge", cx: 30, cy: y(cause.at_us), r: 2.5 });
  for (const { at } of violations) svg(strip, "line", { class: "violation-line", x2: 36, y1: y(at), y2: y(at) });
}

// The target under the pointer: a link or a label, a nearby line, the narrowest band, or a row.
function targetAt(x, y) {
  const distance = ({ x1, y1, x2, y2 }) => {
    const dx = x2 - x1, dy = y2 - y1, along = clamp(((x - x1) * dx + (y - y1) * dy) / (dx * dx + dy * dy || 1), 0, 1);
    return Math.hypot(x - x1 - along * dx, y - y1 - along * dy);
  };
  const boxes = targets.filter(t => !t.isLine && x >= t.x1 && x <= t.x2 && y >= t.y1 && y <= t.y2);
  const lines = targets.filter(t => t.isLine && distance(t) < 7).sort((a, b) => distance(a) - distance(b));
  const bands = boxes.filter(t => t.span).sort((a, b) => (a.x2 - a.x1) - (b.x2 - b.x1));
  return { ...boxes.find(t => t.event), ...boxes.find(t => t.expands || t.isLabel) ?? lines[0] ?? bands[0] };
}
