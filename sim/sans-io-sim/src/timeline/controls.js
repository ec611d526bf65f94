// ---- Navigation ----
const EXPAND_MAX = 50; // events that one click adds to the key events
let frame = 0, saveTimer = 0;

function redraw() { frame ||= requestAnimationFrame(() => { frame = 0; draw(); }); }
function update() {
  layOut(); showStatus(); showSelection(); redraw();
  $("tooltip").hidden = true;
  clearTimeout(saveTimer);
  saveTimer = setTimeout(saveAddress, 400);
}

function showTimes(from, until) {
  const length = Math.min(Math.max(until - from, 50), runLength);
  view.from = clamp(from, run.from_us, run.from_us + runLength - length);
  view.until = view.from + length;
  update();
}
const zoom = (factor, at = (view.from + view.until) / 2) => showTimes(at - (at - view.from) * factor, at + (view.until - at) * factor);
const pan = part => showTimes(view.from + (view.until - view.from) * part, view.until + (view.until - view.from) * part);

// Selects an event, and brings it into view.
function select(event) {
  if (!event) return;
  view.selected = event;
  if (view.mode === "key" && !view.rows.includes(event)) view.expanded.add(event);
  update();
  if (view.mode === "scale") {
    const half = Math.min(view.until - view.from, 60 * medianLatency) / 2;
    if (event.at < view.from || event.at > view.until) showTimes(event.at - half, event.at + half);
    return;
  }
  const scroller = $("scroller"), top = view.rows.indexOf(event) * rowHeight - scroller.scrollTop;
  if (top < -rowHeight || top > height) scroller.scrollTop += top - height / 2;
  else scroller.scrollTop += top - clamp(top, 0, height - rowHeight);
}

function step(by) {
  const row = view.rows.indexOf(view.selected);
  select(view.rows[row < 0 ? 0 : clamp(row + by, 0, view.rows.length - 1)]);
}

// Switches the view. The key events start collapsed, and the view to scale starts with the whole run.
function setMode(mode) {
  if (mode === "key" && !byImportance.length) return;
  Object.assign(view, { mode, expanded: new Set(), from: run.from_us, until: run.from_us + runLength });
  update();
  const { rows, selected } = view;
  if (selected) select(rows[Math.max(partitionPoint(rows, e => e.index <= selected.index) - 1, 0)]);
}

// Adds the hidden events before `event` to the key events. Hidden steps of the report come first.
function expand(event) {
  if (view.mode !== "key" || !event) return;
  const hidden = events.slice((view.rows[view.rows.indexOf(event) - 1]?.index ?? -1) + 1, event.index);
  const steps = hidden.filter(e => e.step);
  for (const e of (steps.length ? steps : hidden).slice(-EXPAND_MAX)) view.expanded.add(e);
  select(event);
}

function showViolation() {
  const [violation] = violations;
  if (violation && view.mode === "scale") showTimes(violation.at - 16 * medianLatency, violation.at + 8 * medianLatency);
  select(violation);
}

// ---- Search ----
function search() {
  const wanted = $("search").value.trim().toLowerCase();
  const isMatch = e => [e.label, e.detail, e.sentence ?? ""].some(text => text.toLowerCase().includes(wanted));
  view.matches = new Set(wanted ? events.filter(isMatch) : []);
  $("count").textContent = wanted && `${view.matches.size.toLocaleString("en")} found`;
  update();
}

function selectMatch(by) {
  const matches = [...view.matches], current = matches.indexOf(view.selected);
  if (!matches.length) return;
  const index = ((current < 0 && by < 0 ? 0 : current) + by + matches.length) % matches.length;
  $("count").textContent = `${index + 1} of ${matches.length.toLocaleString("en")} found`;
  select(matches[index]);
}

// ---- The address holds the view: #view=..&from=..&until=..&event=..&search=.., or #cause=.. ----
function saveAddress() {
  const parameters = new URLSearchParams({
    view: view.mode,
    ...view.mode === "scale" && { from: Math.round(view.from), until: Math.round(view.until) },
    ...view.selected && { event: view.selected.index },
    ...$("search").value && { search: $("search").value },
  });
  try { history.replaceState(null, "", "#" + parameters); } catch { /* some browsers refuse this for local files */ }
}

function loadAddress() {
  const parameters = new URLSearchParams(location.hash.slice(1)), number = name => Number(parameters.get(name) ?? NaN);
  const hasTimes = number("until") > number("from");
  const requested = ["key", "all", "scale"].find(mode => mode === parameters.get("view") && (mode !== "key" || byImportance.length));
  setMode(requested ?? (hasTimes || !violations.length ? "scale" : "key"));
  $("search").value = parameters.get("search") ?? "";
  search();
  select(events[number("event")] ?? events.find(e => e.step === number("cause")) ?? violations[0]);
  if (hasTimes) showTimes(number("from"), number("until"));
}

// ---- Input ----
function showTooltip({ span, event, isLabel, isLine }, x, y) {
  const tooltip = $("tooltip"), item = isLabel || isLine ? event : span;
  tooltip.hidden = !item;
  if (!item) return;
  tooltip.replaceChildren(...describe(item));
  tooltip.style.left = clamp(x + 16, 0, innerWidth - tooltip.offsetWidth - 8) + "px";
  tooltip.style.top = (y + 18 + tooltip.offsetHeight > innerHeight ? Math.max(y - tooltip.offsetHeight - 12, 0) : y + 18) + "px";
}

function listenToPointer() {
  const chart = $("chart");
  const position = event => { const box = chart.getBoundingClientRect(); return [event.clientX - box.left, event.clientY - box.top]; };
  let drag = null;
  chart.addEventListener("wheel", event => {
    if (view.mode !== "scale") return;
    event.preventDefault();
    if (event.shiftKey) return pan((event.deltaY || event.deltaX) / 1000);
    const at = view.from + position(event)[1] / height * (view.until - view.from);
    zoom(Math.exp(clamp(event.deltaY, -200, 200) * (event.ctrlKey ? 0.01 : 0.002)), at);
  }, { passive: false });
  chart.onpointerdown = event => {
    drag = { y: event.clientY, from: view.from, until: view.until, moved: false };
    chart.setPointerCapture(event.pointerId);
  };
  chart.onpointermove = event => {
    if (drag && view.mode === "scale" && (drag.moved ||= Math.abs(event.clientY - drag.y) > 3)) {
      const by = (drag.y - event.clientY) / height * (drag.until - drag.from);
      showTimes(drag.from + by, drag.until + by);
    } else showTooltip(targetAt(...position(event)), event.clientX, event.clientY);
  };
  chart.onpointerup = event => {
    const target = drag && !drag.moved ? targetAt(...position(event)) : {};
    drag = null;
    if (target.expands) expand(target.expands); else select(target.event);
  };
  chart.onpointercancel = () => { drag = null; };
  chart.onpointerleave = () => { $("tooltip").hidden = true; };
  $("overview").onpointerdown = $("overview").onpointermove = event => {
    if (!event.buttons) return;
    const at = run.from_us + position(event)[1] / height * runLength, half = Math.min(view.until - view.from, runLength / 10) / 2;
    showTimes(at - half, at + half);
  };
}

function listenToButtons() {
  for (const mode of ["key", "all", "scale"]) $("view-" + mode).onclick = () => setMode(mode);
  $("previous").onclick = () => step(-1);
  $("next").onclick = () => step(1);
  $("violation").onclick = showViolation;
  $("zoom-in").onclick = () => zoom(0.6);
  $("zoom-out").onclick = () => zoom(1 / 0.6);
  $("full").onchange = showSelection;
  $("search").oninput = search;
  $("search").onkeydown = event => { if (event.key === "Enter") selectMatch(event.shiftKey ? -1 : 1); };
  [...$("lanes").children].forEach((button, lane) => { button.onclick = () => { view.wideLanes[lane] = !view.wideLanes[lane]; redraw(); }; });
  $("copy").onclick = async () => {
    try { await navigator.clipboard.writeText(run.replay); } catch { getSelection().selectAllChildren($("replay")); document.execCommand("copy"); }
    $("copy").textContent = "Copied";
    setTimeout(() => { $("copy").textContent = "Copy"; }, 1500);
  };
}

function onKey(event) {
  if (event.key === "Escape") { $("search").value = ""; search(); $("scroller").focus(); }
  if (event.target === $("search") || event.ctrlKey || event.metaKey || event.altKey) return;
  const isScale = view.mode === "scale", page = Math.floor(height / rowHeight);
  // The header and the side panel keep the keys that scroll them.
  const scrollingKeys = !event.target.closest?.("header, aside") && {
    ArrowUp: () => isScale ? pan(-0.2) : step(-1), ArrowDown: () => isScale ? pan(0.2) : step(1),
    PageUp: () => isScale ? pan(-1) : step(-page), PageDown: () => isScale ? pan(1) : step(page),
    Home: () => select(view.rows[0]), End: () => select(view.rows.at(-1)),
  };
  const action = {
    ArrowLeft: () => step(-1), ArrowRight: () => step(1), ...scrollingKeys,
    1: () => setMode("key"), 2: () => setMode("all"), 3: () => setMode("scale"),
    e: () => expand(view.selected), v: showViolation, "/": () => $("search").focus(),
    ...isScale && { "+": () => zoom(0.6), "=": () => zoom(0.6), "-": () => zoom(1 / 0.6) },
  }[event.key];
  if (action) { event.preventDefault(); action(); }
}

buildPage();
listenToPointer();
listenToButtons();
addEventListener("keydown", onKey);
addEventListener("hashchange", loadAddress);
$("scroller").onscroll = redraw;
new ResizeObserver(() => requestAnimationFrame(() => view.mode === "key" && view.selected ? select(view.selected) : update())).observe($("stage"));
loadAddress();
draw();
