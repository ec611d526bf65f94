// ---- The header, the side panel and the footer ----
const VALUE_LENGTH = 70, PREFIX_LENGTH = 14; // characters of a long value, unless full values are shown
const CHARACTER_WIDTH = 7.3; // pixels

// The heading, lanes, times and details of an event or a span.
function describe(item) {
  const names = item.lanes.map(lane => lanes[lane]?.name ?? "unknown lane").join(item.kind === "arrow" ? " → " : ", ");
  const end = item.lost ? ", did not arrive" : item.until > item.from ? ` + ${duration(item.until - item.from)}` : "";
  const heading = item.sentence ? `${item.step}. ${item.sentence}` : item.kind === "state" ? "state change" : item.label;
  const detail = heading.includes(item.detail) ? "" : item.detail;
  return [html("b", heading), html("small", `${names}${names && ", "}${seconds(item.from)}${end}`), detail];
}

// The role of a node, or "down".
function statusAt(lane, at) {
  const active = kind => spans.findLast(s => s.kind === kind && s.lanes[0] === lane && s.from <= at && (at < s.until || s.until >= run.until_us));
  return active("down") ? "down" : active("role")?.label ?? "up";
}

// Shows a long value from shortly before the position at which it starts to differ.
function longValue(value, common, differs) {
  const isFull = $("full").checked, start = isFull || common <= PREFIX_LENGTH ? 0 : common - PREFIX_LENGTH;
  const rest = isFull ? value.slice(common) : clip(value.slice(common), VALUE_LENGTH);
  return [html("span", (start ? "…" : "") + value.slice(start, common), { className: "common" }), html(differs ? "b" : "span", rest)];
}

// Short values have a column for each node. Long values have a line for each node.
function fieldRows(name, cells) {
  const values = cells.map(cell => cell.value), differs = new Set(values).size > 1;
  const columnLength = ($("fields").clientWidth - 84) / cells.length / CHARACTER_WIDTH - 1;
  const newRow = isFirst => {
    const row = html("tr", "", { className: isFirst ? "first" : "" }), heading = row.appendChild(html("th", isFirst ? name : ""));
    if (isFirst && differs) heading.append(" ", html("b", "≠", { className: "differs" }));
    return row;
  };
  const newCell = ({ value, before, isDown }) => html("td", "", {
    className: [value !== before && "changed", isDown && "stale"].filter(Boolean).join(" "),
    title: value === before ? "" : "previously: " + (before || "not set"),
  });
  if (values.every(value => value.length <= columnLength)) {
    const row = newRow(true);
    for (const cell of cells) row.appendChild(newCell(cell)).append(html(differs ? "b" : "span", cell.value));
    return [row];
  }
  const present = values.filter(Boolean), common = differs && present.length > 1 ? commonPrefixLength(present) : 0;
  const lines = differs ? cells : [cells.find(cell => cell.value !== cell.before) ?? cells[0]];
  return lines.map((cell, index) => {
    const row = newRow(index === 0), line = Object.assign(row.appendChild(newCell(cell)), { colSpan: cells.length });
    const owner = differs ? lanes[cell.lane].name.replace("node ", "") : "all";
    line.append(html("span", cells.length > 1 ? owner + ": " : "", { className: "common" }));
    line.append(...longValue(cell.value, Math.min(common, cell.value.length), differs));
    return row;
  });
}

function showState(at, previousAt) {
  const nodes = [...lanes.keys()].filter(isNode).map(lane => ({
    lane, status: statusAt(lane, at), now: stateAt(lane, at), before: stateAt(lane, previousAt),
  }));
  const heading = html("tr");
  heading.append(html("th"), ...nodes.map(({ lane }) => html("th", lanes[lane].name)));
  const rows = fieldRows("status", nodes.map(({ lane, status }) => ({ lane, value: status, before: statusAt(lane, previousAt) })));
  for (const name of new Set(nodes.flatMap(node => [...node.now.keys()]))) {
    const cell = ({ lane, status, now, before }) => ({ lane, value: now.get(name) ?? "", before: before.get(name) ?? "", isDown: status === "down" });
    rows.push(...fieldRows(name, nodes.map(cell)));
  }
  $("state-title").textContent = "State at " + seconds(at);
  $("fields").replaceChildren(heading, ...rows);
}

function showSelection() {
  const { selected, rows } = view, row = rows.indexOf(selected);
  $("selection").replaceChildren(...selected ? describe(selected) : ["Select an event with a click or with the arrow keys."]);
  $("previous").disabled = row === 0;
  $("next").disabled = row === rows.length - 1;
  root.dataset.selected = selected?.index ?? "";
  const at = selected?.at ?? run.until_us;
  if (!$("state").hidden) showState(at, rows[partitionPoint(rows, e => e.at < at) - 1]?.at ?? at);
}

function showStatus() {
  const omitted = events.filter(e => e.step).length - view.rows.filter(e => e.step).length;
  $("status").textContent = {
    key: `${view.rows.length} of ${count(events.length, "event")}` + (omitted ? `, ${count(omitted, "step")} collapsed` : ""),
    all: count(events.length, "event"),
    scale: `${duration(view.until - view.from)} of ${duration(runLength)}`,
  }[view.mode];
  for (const mode of ["key", "all", "scale"]) $("view-" + mode).setAttribute("aria-pressed", mode === view.mode);
  $("zoom-in").hidden = $("zoom-out").hidden = view.mode !== "scale";
}

function buildLegend() {
  const filled = "M0 7H28M21 4L28 7L21 10z", band = "M4 0h22v14h-22z", mark = kind => markShape(kind, 15, 7, 4);
  const hasSpan = kind => spans.some(span => span.kind === kind), hasArrow = test => arrows.some(test);
  const symbols = [
    [guilty_arrows.length, "arrow key guilty", filled, "named in the violation"],
    [true, "arrow key", filled, "client message"],
    [hasArrow(a => a.lanes.every(isNode)), "arrow key peer", "M0 7H28M21 4L28 7L21 10", "node message"],
    [hasArrow(a => a.lost), "arrow", "M0 7H22M18 3l8 8m0-8l-8 8", "did not arrive"],
    [hasSpan("fault"), "band-fault", band, "fault"],
    [hasSpan("down"), "band-down", band, "node is down"],
    [hasSpan("connection"), "band-connection", "M13 0h4v14h-4z", "connected"],
    [kindCounts.has("leader"), "mark tone-leader", mark("leader"), "becomes " + ([...roleStyles].find(([, style]) => style === "band-leader")?.[0] ?? "leader")],
    [kindCounts.has("disk"), "mark key", mark("disk"), "sync completed"],
    [kindCounts.has("disk-error"), "mark tone-bad", mark("disk"), "sync or write failed"],
    [kindCounts.has("loss"), "mark tone-bad", mark("loss"), "unsynced data lost"],
    ...[...roleStyles].map(([role, style]) => [true, style, "M12 0h6v14h-6z", role]),
  ];
  const list = $("legend").appendChild(html("div", "", { id: "symbols" }));
  for (const [, style, d, text] of symbols.filter(([isUsed]) => isUsed)) {
    const entry = list.appendChild(html("div"));
    svg(svg(entry, "svg", {}), "path", { class: style, d });
    entry.append(text);
  }
  const keys = "Keys: ← → select an event, 1 2 3 switch the view, e expands the events before the selection, v goes to the "
    + "violation, / searches, Enter finds the next match. To scale: the wheel or + − zoom, dragging or ↑ ↓ pan.";
  $("legend").append(...[...notes, keys].map(note => html("p", note)));
}

function buildPage() {
  document.title = `${run.verdict}: ${run.title}`;
  for (const name of ["verdict", "title", "because", "replay"]) $(name).textContent = run[name];
  if (run.reduced) $("reduced").textContent = $("reduced").title = "Shrunk: " + run.reduced.replaceAll("->", "→");
  if (run.commit) $("commit").textContent = "Commit " + run.commit;
  $("explanation").append(...explanation.map(sentence => html("li", sentence)));
  $("cause").hidden = !explanation.length;
  $("view-key").hidden = !byImportance.length;
  $("violation").hidden = !violations.length;
  $("state").hidden = !states.length && !roleStyles.size;
  document.querySelector("aside").classList.toggle("wide", states.length > 0);
  document.querySelector("header").classList.toggle("passed", !violations.length && !run.because);
  laneTitles.forEach(([title, subtitle], lane) => {
    const button = $("lanes").appendChild(html("button", "", { title: lanes[lane].name + ": click to widen or narrow" }));
    button.append(html("b", title), html("small", subtitle));
  });
  $("lanes").classList.toggle("subtitled", laneTitles.some(([, subtitle]) => subtitle));
  buildLegend();
}
