// Polls idemctl and draws the page. Keys and results are untrusted, so all text goes through `element` or `textContent`.

import { Chart, element } from "./chart.js";
import { refreshList } from "./list.js";
import "./operation.js";
import { byId, capitalized, command, counted, draw, pair, setText, whole } from "./page.js";
import { refreshSearch } from "./search.js";
import { get, signIn } from "./session.js";
import { showView } from "./view.js";

const POLL_MS = 1000;
const REQUEST_MS_MAX = 20_000;
const OUTCOMES = ["acquired", "replayed", "pending", "conflict", "abandoned"];
const ICON_COLORS = { fine: "#1d9a6c", warning: "#d98a12", critical: "#d23c4a" };

const short = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 }).format;
const roundUp = (value) => [1, 2, 5, 10].map((step) => step * 10 ** Math.floor(Math.log10(value))).find((top) => top >= value);

function size(bytes) {
  if (bytes == null) return "–";
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), 4);
  return `${Number((bytes / 1024 ** power).toPrecision(power ? 3 : 4))} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

const charts = {
  outcomes: new Chart(byId("charts"), { title: "Outcomes per second", format: short, ceiling: (max) => roundUp(Math.max(max, 10)) }),
  sync: new Chart(byId("charts"), { title: "Sync time", format: (ms) => `${short(ms)} ms`, ceiling: (max) => roundUp(Math.max(max, 1)) }),
  lag: new Chart(byId("charts"), { title: "Replica lag", format: size, ceiling: (max) => 2 ** Math.ceil(Math.log2(Math.max(max, 16_384))) }),
};

function drawSummary(tone, headline, detail) {
  byId("summary").dataset.tone = tone;
  setText(byId("headline"), headline);
  setText(byId("detail"), detail);
  document.title = `${headline} · ${byId("cluster").textContent || "idemd"}`;
  const icon = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 2 2"><circle cx="1" cy="1" r=".8" fill="${ICON_COLORS[tone]}"/></svg>`;
  const href = `data:image/svg+xml,${encodeURIComponent(icon)}`;
  if (byId("icon").href !== href) byId("icon").href = href;
}

function drawStatus({ health, cluster, primary, nodes, shards = [], prefixes = [], problems }, parts) {
  const urgent = problems.filter((problem) => problem.severity !== "notice");
  const tone = { healthy: "fine", degraded: "warning", critical: "critical" }[health];
  const headline = !primary ? "No primary" : urgent.length ? `${counted(urgent.length, "problem")} to fix` : "All is well";
  const fine = nodes.filter((node) => node.state === "ok").length;
  setText(byId("cluster"), shards.length ? counted(shards.length, "shard") : (cluster ?? ""));
  drawSummary(tone, headline, `${fine} of ${counted(nodes.length, "node")} ok. ${primary && !shards.length ? `${primary} is the primary.` : ""}`);

  const abandonedTone = problems.find((problem) => problem.kind === "abandoned")?.severity;
  draw(byId("figures"), [parts, abandonedTone], () =>
    (parts ?? []).map(([name, count]) => pair(capitalized(name), whole(count), { "data-tone": name === "abandoned" ? abandonedTone : null })));
  drawProblems(problems);
  draw(byId("nodes"), nodes, () => nodes.map((node) => nodeCard(node, urgent)));
  byId("shards-section").hidden = shards.length === 0;
  draw(byId("shards"), shards, () => shards.map(shardCard));
  byId("prefixes-section").hidden = prefixes.length === 0;
  draw(byId("prefixes"), prefixes, () => prefixes.map(prefixRow));
}

function prefixRow({ prefix, pending, abandoned, limit, outcomes, written_bytes, memory_bytes }) {
  const tone = limit && limit.used >= limit.max ? "critical" : null;
  return element("tr", {},
    element("td", { class: "mono" }, prefix),
    // `pending` includes the abandoned operations, whose count can lag behind it.
    element("td", { class: "number", "data-tone": tone }, whole(Math.max(pending - abandoned, 0))),
    element("td", { class: "number" }, whole(Math.min(abandoned, pending))),
    element("td", { class: "wide number", "data-tone": tone }, limit ? `${whole(limit.used)} of ${whole(limit.max)}` : "–"),
    ...["acquired", "replayed", "conflict", "limited"].map((outcome) => element("td", { class: "wide number" }, whole(outcomes[outcome]))),
    element("td", { class: "wide number" }, size(written_bytes)),
    element("td", { class: "wide number" }, size(memory_bytes)));
}

function shardCard({ id, primary, slot_count, keys }) {
  return element("li", { class: "card", "data-tone": primary ? "fine" : "critical" },
    element("div", { class: "title" }, element("h3", { class: "mono" }, id.slice(0, 8)), element("span", { class: "dot" }, primary ? "ok" : "down")),
    element("dl", {}, pair("Primary", primary ?? "–"), pair("Slots", whole(slot_count)), pair("Keys", keys == null ? "–" : whole(keys))));
}

function drawProblems(problems) {
  // The list can come before the problems, so the summary names them then.
  setText(byId("kinds"), problems.length ? `Details below: ${[...new Set(problems.map((problem) => problem.kind))].join(", ")}` : "");
  // A cause can contain a time. Updating it in place keeps the focus on a button.
  draw(byId("problems"), problems.map((problem) => ({ ...problem, cause: null })), () =>
    problems.map(({ severity, kind, nodes, next, commands }) =>
      element("li", { class: "card", "data-tone": severity, "data-kind": kind },
        element("h3", {}, `${capitalized(severity)}: ${kind}`, element("span", { class: "mono" }, nodes.join(", "))),
        element("p", { class: "cause" }),
        element("p", { class: "quiet" }, ...next.split("`").map((part, index) => (index % 2 ? element("code", {}, part) : part))),
        ...commands.map(command))));
  byId("problems").querySelectorAll(".cause").forEach((node, index) => setText(node, problems[index].cause));
}

function drawRemarks(remarks) {
  // A title can contain a time, as a cause can.
  draw(byId("remarks"), remarks.map((remark) => ({ ...remark, title: null })), () =>
    remarks.map(({ lines, command: text }) =>
      element("li", { class: "card" }, element("h3", {}), element("p", { class: "quiet" }, lines.join(" ")), ...(text ? [command(text)] : []))));
  byId("remarks").querySelectorAll("h3").forEach((node, index) => setText(node, remarks[index].title));
}

function nodeCard(node, problems) {
  const tone = node.state === "ok" ? "fine" : (problems.find((problem) => problem.nodes.includes(node.address))?.severity ?? "warning");
  return element("li", { class: "card", "data-tone": tone, "data-address": node.address },
    element("div", { class: "title" }, element("h3", { class: "mono" }, node.address), element("span", { class: "dot" }, node.state)),
    element("dl", {},
      pair("Role", node.role === "primary" ? element("strong", {}, node.role) : node.role === "unknown" ? "–" : node.role),
      pair("Lag", size(node.lag_bytes)),
      pair("Memory", size(node.memory_bytes)),
      pair("Disk free", size(node.disk_available_bytes))));
}

let counters = null;

function drawCharts(next, nodes) {
  const [last, now] = [counters, Date.now()];
  counters = next;
  const change = (name) => next[name] - last[name];
  // The totals restart with the process, after a failover, and after CONFIG RESETSTAT.
  const continues = next && last?.process === next.process && change("now_ms") > 0 && !Object.keys(next).some((name) => change(name) < 0);
  const rates = continues ? OUTCOMES.map((name) => [name, (1000 * change(`idem_${name}`)) / change("now_ms")]) : [];
  const lags = nodes.filter((node) => node.lag_bytes != null).map((node) => [node.address, node.lag_bytes]);
  charts.outcomes.add(now, Object.fromEntries(rates));
  charts.sync.add(now, continues && change("wal_syncs") ? { "mean on the primary": change("wal_sync_usec_total") / change("wal_syncs") / 1000 } : {});
  charts.lag.add(now, Object.fromEntries(lags));
}

let [servers, epoch] = [null, 0];

/** A number that grows with each change of the servers' states. A failed request is worth repeating after such a change. */
function epochOf(status, process) {
  const next = JSON.stringify([process, status?.nodes.map(({ role, state }) => [role, state]), status?.shards?.map(({ slots }) => slots)]);
  if (next !== servers) [servers, epoch] = [next, epoch + 1];
  return epoch;
}

try {
  signIn();
} catch (error) {
  drawSummary("critical", "Not signed in", "The browser cannot store the token. Allow site data for this address, and reload.");
  throw error;
}
showView();

for (;;) {
  const { status, parts, remarks = [], counters: next, error, isSignedOut } = await get("status", AbortSignal.timeout(REQUEST_MS_MAX));
  document.body.classList.toggle("stale", Boolean(error));
  document.body.classList.toggle("signed-out", Boolean(isSignedOut));
  drawCharts(next, status?.nodes ?? []);
  drawRemarks(remarks);
  const present = epochOf(status, next?.process);
  if (error) {
    drawSummary(isSignedOut ? "warning" : "critical", isSignedOut ? "Not signed in" : "No connection", error);
    draw(byId("figures"), null, () => []);
    drawProblems([]);
  } else {
    drawStatus(status, parts);
    refreshList(status.operations, next?.now_ms, present);
    refreshSearch(present);
  }
  await new Promise((resolve) => setTimeout(resolve, POLL_MS));
}
