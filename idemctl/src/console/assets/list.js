// The list of abandoned operations, with its counts, filters and pages. During a search, it has the unfinished operations that match.

import { duration, element } from "./chart.js";
import { keepingPlace } from "./focus.js";
import { button, byId, capitalized, counted, draw, setText, whole } from "./page.js";
import { get } from "./session.js";
import { go, nameOf, onView, view, withOperation } from "./view.js";

// A scan reads every key, so the list is refreshed rarely, or when the server's figures change.
const LIST_MS_MIN = 15_000;
const TIME_LEFT_MS_MIN = 3_600_000;

// What the last poll has said.
const server = { figures: null, epoch: 0, hasAbandoned: false, nowMs: null };
// The last request, with the `query`, the `figures` and the `epoch` from its start. It has a `controller` until its answer arrives.
let asked = { query: null };
// The last answer and its query. It stays, dimmed, until that of another view arrives, so that the keyboard keeps its place.
let shown = { query: null, found: {} };

const partOf = ({ search = "", prefix = "", worker = "", after = "" }) => ({ search, prefix, worker, after });
const presentQuery = () => String(new URLSearchParams(partOf(view())));
const isNarrowed = () => Object.values(partOf(view())).some(Boolean);
const isNeeded = () => server.hasAbandoned || isNarrowed();

/** Takes the server's figures and its clock from each poll. `epoch` grows with each change of the servers' states. */
export function refreshList(operations, nowMs, epoch) {
  // A busy service has another count of failed requests at every poll, which is no reason for a scan.
  const sliding = operations?.sliding ?? 0;
  const figures = `${operations?.abandoned - sliding} ${sliding > 0} ${operations?.forgotten} ${operations?.nearest_deadline_ms}`;
  // Without a primary, the figures are unknown, and the list keeps what it knows.
  Object.assign(server, { figures, epoch, hasAbandoned: operations ? operations.abandoned > 0 : server.hasAbandoned, nowMs: nowMs ?? null });
  // The first request has begun before the first poll.
  asked.figures ??= figures;
  if (!isNeeded() || (!asked.controller && isDue())) load();
  drawList();
}

function isDue() {
  const { query, found, loadedAt, tookMs } = shown;
  const hasFailed = found.error || found.lacks_shard;
  if (query === null || found.isLost || (hasFailed && asked.epoch !== server.epoch)) return true;
  // The time of a failed request is mostly a wait, and says little about the cost of a scan.
  const pauseMs = asked.figures === server.figures ? Math.max(LIST_MS_MIN, (hasFailed ? 3 : 20) * tookMs) : 3 * tookMs;
  return performance.now() - loadedAt >= pauseMs;
}

async function load() {
  asked.controller?.abort();
  const [query, began] = [presentQuery(), performance.now()];
  if (!isNeeded()) {
    [asked, shown] = [{ query }, { query: null, found: {} }];
    return;
  }
  const own = (asked = { query, figures: server.figures, epoch: server.epoch, controller: new AbortController() });
  const found = await get(`list?${query}`, own.controller.signal);
  if (own !== asked) return;
  // All operations of this page and of the later ones have been resolved.
  if (found.operations?.length === 0 && view().after) return go({ ...view(), after: found.previous }, { replaces: true });
  own.controller = null;
  if (query !== shown.query) byId("abandoned").parentElement.scrollTop = 0;
  shown = { query, found, loadedAt: performance.now(), tookMs: performance.now() - began };
  drawList();
}

/** A new filter begins on its first page. */
const filterBy = (change) => go({ ...view(), ...change, after: "" });

function drawList() {
  keepingPlace(() => {
    const { operations = [], total = 0, previous, next, prefixes, hosts, processes, error, gaps = [] } = shown.found;
    const isCurrent = shown.query === presentQuery();
    drawCounts(byId("by-prefix"), prefixes, "other", (prefix) => filterBy({ prefix }));
    drawCounts(byId("by-host"), hosts, "other or unknown", (worker) => filterBy({ worker }));
    drawCounts(byId("by-process"), processes, "other", (worker) => filterBy({ worker }));
    drawRows(operations);
    const { search, prefix, worker } = view();
    const noun = search ? "unfinished operation" : "abandoned operation";
    const title = isCurrent && total ? counted(total, noun) : capitalized(`${noun}s`);
    const conditions = [search && `matching “${search.trim()}”`, prefix && `with the prefix ${prefix}`, worker && `of ${worker}`];
    setText(byId("abandoned-title"), [title, ...conditions].filter(Boolean).join(" "));
    setText(byId("abandoned-note"), isCurrent ? (error ?? position(shown.found, noun)) : "Searching…");
    setText(byId("gaps"), gaps.length ? `The list may be incomplete: ${gaps.join("; ")}` : "");
    // A disabled button would lose the focus.
    byId("previous").ariaDisabled = previous == null;
    byId("next").ariaDisabled = next == null;
    byId("clear").ariaDisabled = !isNarrowed();
    byId("results").ariaBusy = !isCurrent;
    byId("abandoned-section").hidden = !isNeeded() || (isCurrent && !total && !error && !gaps.length && !isNarrowed());
  });
}

function position({ total, earlier, operations, gaps }, noun) {
  if (total) return `${whole(earlier + 1)} to ${whole(earlier + operations.length)} of ${whole(total)}, the most urgent first.`;
  return gaps.length ? "" : `No ${noun} matches.`;
}

function drawCounts(parent, { largest = [], rest = 0 } = {}, restName, choose) {
  parent.hidden = largest.length === 0;
  draw(parent.querySelector("dd"), [largest, rest], () => [
    ...largest.map(([name, count]) => button(name, () => choose(name), element("span", { class: "mono" }, name), " ", element("strong", {}, whole(count)))),
    element("span", { class: "quiet" }, rest ? `${restName} ${whole(rest)}` : "")]);
}

function drawRows(operations) {
  const body = byId("abandoned").tBodies[0];
  byId("abandoned").hidden = operations.length === 0;
  const hasSearch = Boolean(new URLSearchParams(shown.query ?? "").get("search"));
  draw(body, [operations, hasSearch], () => operations.map((operation) => row(operation, hasSearch)));
  if (server.nowMs === null) return;
  operations.forEach(({ state, created_ms, hold_until_ms, deadline_ms, kept, forgotten, sliding }, index) => {
    const [, , created, since, left] = body.rows[index].cells;
    setText(created, created_ms === null ? "–" : `${duration(Math.max(server.nowMs - created_ms, 0))} ago`);
    setText(since, state === "abandoned" ? duration(Math.max(server.nowMs - hold_until_ms, 0)) : "–");
    setText(left, kept ? "does not expire" : duration(Math.max(deadline_ms - server.nowMs, 0)) + (sliding ? " without a retry" : ""));
    // A forgotten operation does not run again when its record expires, and a failed request is meant to expire.
    left.dataset.tone = !forgotten && !sliding && deadline_ms - server.nowMs < TIME_LEFT_MS_MIN ? "critical" : "";
  });
}

function row({ key, is_truncated, db, state, worker, forgotten, name, note }, hasSearch) {
  // Without a search, all operations are abandoned.
  const remarks = [hasSearch ? state : "", forgotten ? "record may be lost" : ""].filter(Boolean);
  const text = nameOf({ key, db });
  return element("tr", {},
    element("td", {}, is_truncated ? `${key}…` : button(text, () => go(withOperation({ key, db })), text || "(empty)"),
      ...remarks.flatMap((remark) => [" ", element("span", { class: "remark", "data-tone": remark === "running" ? "" : "warning" }, remark)]),
      element("div", { class: "label mono" }, name),
      element("div", { class: "label mono quiet" }, note),
      element("div", { class: "narrow mono quiet" }, worker ?? "")),
    element("td", { class: "wide mono quiet" }, worker ?? "–"),
    element("td", { class: "wide number" }),
    element("td", { class: "wide number" }),
    element("td", { class: "number" }));
}

/** The cursors of a list that is about to be replaced belong to another view. */
function turnTo(after) {
  if (after != null && shown.query === presentQuery()) go({ ...view(), after });
}

onView((isRepeated) => {
  if (asked.query === presentQuery() && !isRepeated) return;
  for (const name of ["prefix", "worker"]) byId(name).value = view()[name] ?? "";
  load();
  drawList();
});

byId("filters").addEventListener("submit", (event) => {
  event.preventDefault();
  const [prefix, worker] = [byId("prefix").value, byId("worker").value].map((text) => text.trim() && text);
  filterBy({ prefix, worker });
});
byId("clear").addEventListener("click", () => go({}));
byId("previous").addEventListener("click", () => turnTo(shown.found.previous));
byId("next").addEventListener("click", () => turnTo(shown.found.next));
