// Everything from the server enters the document as a text node or an attribute's value, never as markup.

const REFRESH_MS = 2000;
const TIMEOUT_MS = 6000;
const GROUPS_SHOWN = 200;
const LEGEND_SHOWN = 24;
const SLOTS_SHOWN = 10;
const SLOTS_PER_ROW = 4096;
const TITLES = { healthy: "Healthy", notice: "Notice", warning: "Warning", critical: "Critical" };

// Each line names its position in a point's rates (`Rates` in digest.rs), its label and its colour.
const CHARTS = [
  { title: "Commands per second", format: count, lines: [[0, "all", "notice"], [1, "errors", "critical"]] },
  { title: "Latency, slowest node", format: micros, lines: [[2, "p50", "notice"], [3, "p99", "warning"]] },
  { title: "Log writes, slowest node", format: micros, lines: [[4, "p99", "warning"]] },
  { title: "Busiest core", format: (value) => `${value}%`, top: 100, lines: [[5, "busy", "notice"]] },
];

const byId = (id) => document.getElementById(id);
let overview = null;
// The causes whose details are open, which a refresh must not close.
const unfolded = new Set();
let isPaused = false;

async function refresh() {
  try {
    const answer = await ask("overview");
    if (!isPaused) show(answer);
  } catch (error) {
    if (!isPaused) showFailure(error);
  }
  await refreshUsage();
}

async function ask(path) {
  // Browsers refuse to fetch a relative address if the page's own contains credentials.
  const address = new URL(path, location.origin + location.pathname);
  const response = await fetch(address, { cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (!response.ok) throw new Error(`${response.status} ${(await response.text()).trim().slice(0, 200)}`);
  return response.json();
}

// Only on request: it is long, and takes the right to read keys.
async function refreshUsage() {
  if (!byId("usage-details").open) return;
  try {
    const { groups, hottest, largest } = await ask("usage");
    const slots = groups.flatMap(({ group, slots: own }) => own.map((slot) => [...slot, group]));
    const top = (field) => slots.filter((it) => it[field]).sort((a, b) => b[field] - a[field]).slice(0, SLOTS_SHOWN);
    const slotRow = ([slot, size, commands, group]) => [String(slot), `g${group}`, bytes(size), perSecond(commands)];
    const slotHeadings = ["Group", "Bytes", "Commands/s"];
    fill("usage", [
      table(["Hottest keys", "Slot", "Commands/s"], hottest.map((it) => [it.key, it.slot, perSecond(it.amount)])),
      table(["Largest keys", "Database", "Slot", "Bytes"], largest.map((it) => [it.key, it.database, it.slot, bytes(it.amount)])),
      table(["Hottest slots", ...slotHeadings], top(2).map(slotRow)),
      table(["Largest slots", ...slotHeadings], top(1).map(slotRow)),
    ]);
  } catch (error) {
    fill("usage", [html("p", { class: "warning" }, error.message)]);
  }
}

function table([title, ...headings], rows) {
  const head = html("tr", {}, html("th", {}, title), ...headings.map((it) => html("th", { class: "number" }, it)));
  const body = rows.map(([heading, ...cells]) => row(heading, ...cells.map(numberCell)));
  const frame = { class: "scroll", tabindex: 0, role: "region", "aria-label": title };
  return html("div", frame, html("table", {}, html("thead", {}, head), html("tbody", {}, ...body)));
}

function perSecond(perMinute) {
  return count(Math.round(perMinute / 6) / 10);
}

function showSupervision() {
  byId("supervision-section").hidden = !overview.supervision;
  if (!overview.supervision) return;
  const { policy, plan, zones, backups } = overview.supervision;
  const lines = [["Policy", [policy]], ["Plan", plan], ["Zones", zones], ["Backups", [backups]]];
  const paragraph = ([title, texts]) => html("p", {}, html("b", {}, `${title}: `), ...withCode(`${texts.join("; ") || "none"}.`));
  fill("supervision", lines.map(paragraph));
}

function show(answer) {
  overview = answer;
  byId("details").hidden = false;
  byId("details").className = "";
  const { cluster, epoch, node, at_ms, nodes, groups, events, verdict, unserved } = overview;
  byId("identity").textContent = `cluster ${cluster} · epoch ${epoch} · seen from n${node} at ${clock(at_ms)}`;
  const up = nodes.filter((it) => it.up).length;
  showVerdict(verdict, TITLES[verdict], `${up} of ${nodes.length} nodes up, ${leadersText(groups)}.${unserved ? ` ${unserved.text}.` : ""}`);
  fill("problems", overview.causes.map(causeItem));
  fill("charts", CHARTS.map(chart));
  fill("nodes", [...nodes].sort((a, b) => a.up - b.up).map(nodeRow));
  fill("events", events.map(eventRow));
  fill("core-use", overview.core_use.map((line) => html("div", {}, ...withCode(line))));
  showSupervision();
  showCrossGroup();
  showSlots();
  showGroups();
}

// Counts as `ctl health` does: the shard master is apart, and the lanes of a group are one group.
function leadersText(rows) {
  const groups = lanesByGroup(rows.filter((it) => it.group));
  const led = groups.filter((lanes) => lanes.every((it) => it.led)).length;
  const master = rows.some((it) => !it.group && !it.led) ? "; the shard master reports none" : ", as does the shard master";
  return `${led} of ${groups.length} groups report a leader${master}`;
}

function lanesByGroup(rows) {
  return [...grouped(rows, (it) => it.name.split(".")[0]).values()];
}

function showFailure(error) {
  const age = overview ? ` The figures below are from ${clock(overview.at_ms)}.` : "";
  showVerdict("critical", "No answer", `This node does not answer (${error.message}). Try another node.${age}`);
  fill("problems", []);
  byId("details").className = "stale";
}

function showVerdict(colour, title, summary) {
  document.title = `${title} · Sunstar`;
  byId("health").className = colour;
  fill("verdict", [new Text(title)]);
  fill("summary", [new Text(summary)]);
}

// One line for a cause. Its problems are listed on request.
function causeItem(cause) {
  const { rule, severity, remedy } = cause;
  const problems = overview.problems.filter((it) => it.cause === rule);
  const advice = html("p", { class: "muted" }, html("code", {}, rule), ": ", ...withCode(remedy));
  const label = html("b", { class: severity }, TITLES[severity]);
  const list = problems.length > 1 ? problemList(rule, problems) : "";
  return html("li", { "data-rule": rule }, label, html("div", {}, problemLine(cause), advice, list));
}

function problemList(cause, problems) {
  const ofRule = ([rule, all]) => {
    const more = overview.abridged.includes(rule) ? html("p", {}, "and more") : "";
    return html("div", { "data-rule": rule }, ...all.map(problemLine), more);
  };
  const lists = [...grouped(problems, (it) => it.rule)].map(ofRule);
  const details = html("details", {}, html("summary", { class: "muted" }, "Details"), ...lists);
  details.open = unfolded.has(cause);
  details.addEventListener("toggle", () => (details.open ? unfolded.add(cause) : unfolded.delete(cause)));
  return details;
}

function problemLine({ message, for_s, nodes }) {
  const reporters = abridged(nodes.map((node) => `n${node}`), 4);
  const age = for_s ? ` for ${duration(for_s)}` : "";
  return html("p", {}, ...withCode(message), html("span", { class: "muted" }, ` · seen by ${reporters}${age}`));
}

function chart({ title, format, top, lines }) {
  const { history } = overview;
  // A duration of zero means that nothing was measured.
  const valuesAt = (index) => history.map(([, rates]) => (format === micros ? rates?.[index] || null : rates?.[index] ?? null));
  const peak = Math.max(...lines.flatMap(([index]) => valuesAt(index)));
  const scale = top ?? roundUp(peak);
  const paths = lines.map(([index, , colour]) => svg("path", { class: colour, d: polyline(valuesAt(index), scale) }));
  const latest = lines.map(([index, label, colour]) => {
    const value = valuesAt(index).at(-1);
    return html("b", { class: colour }, `${label} ${value === null ? "–" : format(value)}`);
  });
  const frame = { viewBox: `0 0 ${history.length - 1} 100`, preserveAspectRatio: "none" };
  return html(
    "figure",
    {},
    html("figcaption", {}, title, html("br"), ...latest),
    html("small", {}, peak || top ? format(scale) : "none"),
    svg("svg", { ...frame, role: "img", "aria-label": `${title}: at most ${format(peak)}` }, ...paths),
    html("small", {}, html("span", {}, clock(history[0][0])), html("span", {}, "now")),
  );
}

// A missing value breaks the line, and a value between two gaps is a dot.
function polyline(values, scale) {
  const step = (value, x) => {
    const point = `${x} ${(100 - (100 * value) / scale).toFixed(1)}`;
    return x > 0 && values[x - 1] !== null ? `L${point}` : `M${point}h0.01`;
  };
  return values.map((value, x) => (value === null ? "" : step(value, x))).join("");
}

function nodeRow(node) {
  const [colour, state] = stateOf(node);
  const figures = node.load ? loadCells(node) : [html("td", { class: "muted", colspan: 8 }, "no figures")];
  const zone = html("td", {}, node.zone ?? "–");
  return row(`n${node.node}`, html("td", { class: colour }, state), zone, ...figures, html("td", {}, node.address));
}

function stateOf({ up, draining, away, replaced, load }) {
  if (up === null) return ["muted", "unknown"];
  if (away || replaced) return ["notice", `${up ? "up" : "down"}, ${away ? "away" : "replaced"}`];
  if (!up) return ["critical", "down"];
  if (load?.ready === false) return ["warning", `not ready${load.unready_reason ? `: ${load.unready_reason}` : ""}`];
  return draining ? ["notice", "draining"] : ["healthy", "up"];
}

function loadCells({ load: { cores, volume, uptime_s, version, redis_listeners }, rates }) {
  const sum = (field) => cores.reduce((total, core) => total + core[field], 0);
  const box = (core, index) => {
    const title = `core ${index}: leads ${core.leads} of ${core.replicas}, ${bytes(core.state_bytes)} of ${bytes(core.memory_max)}`;
    return html("span", { title, style: `--busy: ${core.busy_percent}%` }, `${core.busy_percent}%`);
  };
  return [
    html("td", {}, html("div", { class: "cores" }, ...cores.map(box))),
    numberCell(count(rates?.[0] ?? 0)),
    numberCell(`${sum("leads")} of ${sum("replicas")}`),
    numberCell(`${bytes(sum("state_bytes"))} of ${bytes(sum("memory_max"))}`),
    numberCell(volume ? bytes(volume.available) : "–"),
    numberCell(duration(uptime_s)),
    html("td", {}, version),
    redisCell(redis_listeners),
  ];
}

function redisCell(listeners) {
  if (!listeners?.length) return html("td", { class: "muted" }, listeners ? "none" : "unknown");
  const line = ({ address, forward }) => html("div", {}, address, html("span", { class: "muted" }, forward ? " plain" : " cluster mode"));
  return html("td", {}, ...listeners.map(line));
}

function showCrossGroup() {
  const nodes = overview.nodes.filter((it) => it.load?.cross_group);
  byId("cross-section").hidden = nodes.length === 0;
  fill("cross", nodes.map(crossGroupRow));
}

function crossGroupRow({ node, load: { cross_group: work } }) {
  const counts = ["transactions_per_s", "conflicts_per_s", "transactions", "conflicts", "held_slots"];
  // A hold's age is known in steps of half a second.
  const longest = work.oldest_hold_ms ? micros(work.oldest_hold_ms * 1000) : "under 500 ms";
  return row(`n${node}`, ...counts.map((field) => numberCell(count(work[field]))), numberCell(work.held_slots ? longest : "–"));
}

function showSlots() {
  fill("layout", [new Text(overview.keys.text)]);
  const owners = [...byOwner(overview.slots)].sort(([a], [b]) => a - b);
  const area = ([group, ranges]) =>
    svg("path", { fill: colourOf(group), d: bars(ranges, 0, 9) }, svg("title", {}, `g${group}: ${rangesText(ranges)}`));
  const unserved = overview.slots.filter(([, , group]) => isUnserved(group));
  const stripes = [svg("path", { class: "unserved", d: bars(unserved, 7, 2) }), svg("path", { fill: "#000", d: bars(overview.in_transit, 3, 3) })];
  fill("slots", [...owners.map(area), ...stripes]);
  fill("legend", owners.length > LEGEND_SHOWN ? [] : owners.map(([group]) => groupLabel(group, `g${group}`, true)));
  const moves = [...byOwner(overview.in_transit)].map(([group, ranges]) => `${rangesText(ranges)} to g${group}`);
  const text = moves.length ? `A black stripe marks slots in transit: ${abridged(moves, 6, "; ")}.` : "No slots are in transit.";
  fill("moves", [new Text(`${count(SLOTS_PER_ROW)} slots per row. ${unserved.length ? "Grey slots with a red edge are not served. " : ""}${text}`)]);
}

function isUnserved(group) {
  return overview.unserved?.groups.includes(group);
}

// A path with one rectangle for each part of a range that lies within one row.
function bars(ranges, offset, height) {
  let path = "";
  for (let [first, last] of ranges) {
    while (first <= last) {
      const x = first % SLOTS_PER_ROW;
      const width = Math.min(last - first + 1, SLOTS_PER_ROW - x);
      path += `M${x} ${10 * Math.floor(first / SLOTS_PER_ROW) + offset}h${width}v${height}h${-width}z`;
      first += width;
    }
  }
  return path;
}

function showGroups() {
  const wanted = byId("filter").value.trim().toLowerCase();
  const owners = byOwner(overview.slots);
  const matches = (group) =>
    !wanted ||
    [group.name, ...membersOf(group).map(([node]) => `n${node}`)].includes(wanted) ||
    owners.get(group.group)?.some(([first, last]) => first <= Number(wanted) && Number(wanted) <= last);
  const urgency = ({ led }) => (led ? Number(led.lags.some(([, lag]) => lag === null)) : 2);
  const worst = (lanes) => Math.max(...lanes.map(urgency));
  const all = lanesByGroup(overview.groups);
  const groups = all.filter((lanes) => lanes.some(matches)).sort((a, b) => worst(b) - worst(a));
  fill("groups", groups.slice(0, GROUPS_SHOWN).map((lanes) => groupRow(lanes, owners.get(lanes[0].group))));
  const shown = Math.min(groups.length, GROUPS_SHOWN);
  const total = all.length;
  byId("groups-note").textContent = shown < total ? `Showing ${shown} of ${count(total)} rows.` : "";
}

// Pairs of node and lag. Without a leader's report, only the shard map's members are known.
function membersOf({ led, members }) {
  const isDown = (node) => overview.nodes.some((it) => it.node === node && it.up === false);
  return led?.lags ?? members.map((node) => [node, isDown(node) ? null : 0]);
}

// Each lane has its own leader and log, and so its own line in those cells. Keys and slots are the whole group's.
function groupRow(lanes, ranges) {
  const [group] = lanes;
  const { led } = group;
  const perLane = (attributes, content) => html("td", attributes, ...lanes.map((lane) => html("div", {}, ...content(lane))));
  const leader = (lane) => [
    lane.led ? `n${lane.led.leader}` : html("span", { class: "warning" }, "unknown"),
    lanes.length > 1 ? html("span", { class: "muted" }, ` lane ${lane.name}`) : "",
  ];
  return row(
    groupLabel(group.group, group.name, Boolean(ranges)),
    perLane({}, leader),
    perLane({}, memberLabels),
    ...["term", "commit_index"].map((field) => perLane({ class: "number" }, (lane) => [lane.led ? count(lane.led[field]) : "–"])),
    ...["keys", "sessions"].map((field) => numberCell(led ? count(led[field]) : "–")),
    numberCell(led ? bytes(led.bytes) : "–"),
    numberCell(led ? count(led.commands_per_s) : "–"),
    ranges ? html("td", {}, rangesText(ranges)) : html("td", { class: "muted" }, whyNoSlots(group)),
  );
}

function memberLabels(lane) {
  return membersOf(lane).map(([node, lag]) => {
    const name = lane.led?.learners.includes(node) ? `n${node} (learner)` : `n${node}`;
    if (lag === null) return html("span", { class: "critical" }, `${name} down`);
    return html("span", {}, lag ? `${name} −${count(lag)}` : name);
  });
}

function whyNoSlots({ group, leaving, led }) {
  if (leaving) return led?.has_given_all ? "left" : "leaving";
  return group ? "none" : "shard master";
}

function groupLabel(group, name, ownsSlots) {
  return html("span", {}, html("i", { class: "swatch", style: ownsSlots ? `background: ${colourOf(group)}` : "" }), name);
}

// Steps of the golden angle keep neighbours apart; the lightness alternates for those who confuse hues.
function colourOf(group) {
  if (isUnserved(group)) return "hsl(0 0% 60%)";
  return `hsl(${(75 + group * 137.5) % 360} 55% ${group % 2 ? 55 : 72}%)`;
}

function eventRow({ at_ms, node, severity, text }) {
  const isToday = new Date(at_ms).toDateString() === new Date(overview.at_ms).toDateString();
  const time = isToday ? clock(at_ms) : `${new Date(at_ms).toLocaleDateString()} ${clock(at_ms)}`;
  const what = html("td", { class: severity === "notice" ? "" : severity }, ...withCode(text));
  return html("tr", {}, html("td", { class: "muted" }, time), html("td", {}, node ? `n${node}` : "cluster"), what);
}

// Formats

function count(value) {
  return value.toLocaleString("en");
}

function micros(value) {
  return scaled(value, 1000, ["µs", "ms", "s"]);
}

function bytes(value) {
  return scaled(value, 1024, ["B", "KiB", "MiB", "GiB", "TiB"]);
}

function scaled(value, base, [unit, ...larger]) {
  return value >= base && larger.length ? scaled(value / base, base, larger) : `${Number(value.toFixed(value < 10 ? 1 : 0))} ${unit}`;
}

function duration(seconds) {
  const [size, unit] = [[86400, "d"], [3600, "h"], [60, "min"]].find(([length]) => seconds >= 2 * length) ?? [1, "s"];
  return `${Math.floor(seconds / size)} ${unit}`;
}

function clock(ms) {
  return new Date(ms).toTimeString().slice(0, 8);
}

function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return power * [1, 2, 5, 10].find((factor) => power * factor >= value);
}

function rangesText(ranges) {
  return abridged(ranges.map(([first, last]) => (first === last ? first : `${first}–${last}`)), 3);
}

function abridged(items, max, separator = ", ") {
  return items.slice(0, max).join(separator) + (items.length > max ? ` and ${count(items.length - max)} more` : "");
}

function byOwner(ranges) {
  return grouped(ranges, ([, , group]) => group);
}

function grouped(items, keyOf) {
  const groups = new Map(items.map((item) => [keyOf(item), []]));
  for (const item of items) groups.get(keyOf(item)).push(item);
  return groups;
}

// Elements

// Leaves unchanged content alone, so that a selection survives and a screen reader does not repeat it.
function fill(id, children) {
  const shown = byId(id).childNodes;
  if (shown.length !== children.length || children.some((child, index) => !child.isEqualNode(shown[index]))) {
    byId(id).replaceChildren(...children);
  }
}

function withCode(text) {
  return text.split("`").map((part, index) => (index % 2 ? html("code", {}, part) : part));
}

function row(heading, ...cells) {
  return html("tr", {}, html("th", { scope: "row" }, heading), ...cells);
}

function numberCell(text) {
  return html("td", { class: "number" }, text);
}

function html(tag, ...content) {
  return assemble(document.createElement(tag), ...content);
}

function svg(tag, ...content) {
  return assemble(document.createElementNS(byId("slots").namespaceURI, tag), ...content);
}

function assemble(element, attributes = {}, ...children) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

byId("filter").addEventListener("input", showGroups);
byId("usage-details").addEventListener("toggle", refreshUsage);
byId("pause").addEventListener("click", ({ target }) => {
  isPaused = !isPaused;
  target.textContent = isPaused ? "Resume" : "Pause";
});

(async () => {
  for (;;) {
    const interval = new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
    // A tab that nobody looks at costs the cluster nothing, and its title must not keep an old verdict.
    if (isPaused || document.hidden) document.title = "Paused · Sunstar";
    else await refresh();
    await interval;
  }
})();
