// The list of abandoned operations, with its counts, filters and pages.

import { duration, element } from "./chart.js";
import { findOperation, showOperation } from "./operation.js";
import { byId, draw, get, setText, whole } from "./page.js";

// A scan reads every key, so the list is refreshed rarely, or when the server's figures change.
const LIST_MS_MIN = 15_000;
const TIME_LEFT_MS_MIN = 3_600_000;

// `cursors` has the position of each page up to the shown one. The first page needs no position.
const view = { prefix: "", worker: "", cursors: [] };
const list = { figures: null, request: null, loadedAt: -Infinity, tookMs: 0, found: { total: 0 }, nowMs: null, isTurning: false };
const isFiltered = () => Boolean(view.prefix || view.worker);

/** Takes the server's figures and its clock from each poll. */
export function refreshList(operations, nowMs) {
  list.nowMs = nowMs ?? null;
  // A busy service has another count of failed requests at every poll, which is no reason for a scan.
  const sliding = operations?.sliding ?? 0;
  const figures = `${operations?.abandoned - sliding} ${sliding > 0} ${operations?.forgotten} ${operations?.nearest_deadline_ms}`;
  const pauseMs = figures === list.figures ? Math.max(LIST_MS_MIN, 20 * list.tookMs) : 3 * list.tookMs;
  if (!operations?.abandoned && !isFiltered()) {
    list.request?.abort();
    view.cursors = [];
    Object.assign(list, { figures: null, request: null, found: { total: 0 } });
  } else if (!list.request && performance.now() - list.loadedAt >= pauseMs) {
    if (list.figures === null && !isFiltered()) list.found = null;
    list.figures = figures;
    load();
  }
  drawList();
}

export function showPrefix(prefix) {
  show({ prefix, worker: "" });
  byId("abandoned-section").scrollIntoView();
}

/** A new filter begins on its first page. The old rows disappear at once, so that they never stand under the new filter. */
function show(change) {
  Object.assign(view, change, { cursors: [] });
  byId("prefix").value = view.prefix;
  byId("worker").value = view.worker;
  list.found = null;
  load();
  drawList();
}

/** The old rows stay until the new ones arrive, so that the button keeps its place and the focus. */
async function turnTo(cursors) {
  if (list.isTurning) return;
  list.isTurning = true;
  view.cursors = cursors;
  await load();
  list.isTurning = false;
  byId("abandoned").parentElement.scrollTop = 0;
}

async function load() {
  list.request?.abort();
  const [request, began] = [new AbortController(), performance.now()];
  list.request = request;
  const query = new URLSearchParams({ prefix: view.prefix, worker: view.worker, after: view.cursors.at(-1) ?? "" });
  const found = await get(`abandoned?${query}`, request.signal);
  if (request.signal.aborted) return;
  // All operations of this page and of the later ones have been resolved.
  if (found.operations?.length === 0 && view.cursors.pop()) return load();
  const loadedAt = performance.now();
  Object.assign(list, { found, request: null, loadedAt, tookMs: loadedAt - began });
  drawList();
}

function drawList() {
  const { operations = [], total = 0, earlier, next, prefixes, workers, error, gap } = list.found ?? { error: "Searching…" };
  drawCounts(byId("by-prefix"), prefixes, "other", (prefix) => show({ prefix }));
  drawCounts(byId("by-worker"), workers, "other or unknown", (worker) => show({ worker }));
  drawRows(operations);
  const position = total ? `${whole(earlier + 1)} to ${whole(earlier + operations.length)} of ${whole(total)}, the most urgent first.` : "No abandoned operation matches.";
  setText(byId("abandoned-note"), error ?? (gap ? `The list is incomplete: ${gap}` : position));
  const title = total > 1 ? `${whole(total)} abandoned operations` : "Abandoned operations";
  setText(byId("abandoned-title"), title + (view.prefix && ` with the prefix ${view.prefix}`) + (view.worker && ` of ${view.worker}`));
  byId("previous").disabled = view.cursors.length === 0;
  byId("next").disabled = !next;
  byId("clear").disabled = !isFiltered();
  byId("abandoned-section").hidden = !total && !error && !isFiltered();
}

function drawCounts(parent, { largest = [], rest = 0 } = {}, restName, choose) {
  parent.hidden = largest.length === 0;
  draw(parent.querySelector("dd"), [largest, rest], () => [
    ...largest.map(([name, count]) => button(() => choose(name), element("span", { class: "mono" }, name), " ", element("strong", {}, whole(count)))),
    element("span", { class: "quiet" }, rest ? `${restName} ${whole(rest)}` : "")]);
}

function drawRows(operations) {
  const body = byId("abandoned").tBodies[0];
  const focused = body.contains(document.activeElement) ? document.activeElement.textContent : null;
  byId("abandoned").hidden = operations.length === 0;
  draw(body, operations, () => operations.map(row));
  if (focused !== null) [...body.querySelectorAll("button")].find((key) => key.textContent === focused)?.focus({ preventScroll: true });
  if (list.nowMs === null) return;
  operations.forEach(({ created_ms, hold_until_ms, deadline_ms, kept, forgotten, sliding }, index) => {
    const [, , created, since, left] = body.rows[index].cells;
    setText(created, created_ms === null ? "–" : `${duration(Math.max(list.nowMs - created_ms, 0))} ago`);
    setText(since, duration(Math.max(list.nowMs - hold_until_ms, 0)));
    setText(left, kept ? "does not expire" : duration(Math.max(deadline_ms - list.nowMs, 0)) + (sliding ? " without a retry" : ""));
    // A forgotten operation does not run again when its record expires, and a failed request is meant to expire.
    left.dataset.tone = !forgotten && !sliding && deadline_ms - list.nowMs < TIME_LEFT_MS_MIN ? "critical" : "";
  });
}

function row({ key, is_truncated, db, worker, forgotten, name, note }) {
  const open = () => findOperation(key, db).then((found) => found && showOperation(found));
  return element("tr", {},
    element("td", {}, is_truncated ? `${key}…` : button(open, key || "(empty)"), element("span", { class: "quiet" }, db ? ` db ${db}` : ""),
      forgotten ? " " : "", element("span", { class: "forgotten" }, forgotten ? "record may be lost" : ""),
      element("div", { class: "label mono" }, name),
      element("div", { class: "label mono quiet" }, note),
      element("div", { class: "narrow mono quiet" }, worker ?? "")),
    element("td", { class: "wide mono quiet" }, worker ?? "–"),
    element("td", { class: "wide number" }),
    element("td", { class: "wide number" }),
    element("td", { class: "number" }));
}

function button(onClick, ...children) {
  const node = element("button", { type: "button" }, ...children);
  node.addEventListener("click", onClick);
  return node;
}

byId("filters").addEventListener("submit", (event) => {
  event.preventDefault();
  show({ prefix: byId("prefix").value, worker: byId("worker").value });
});
byId("clear").addEventListener("click", () => show({ prefix: "", worker: "" }));
byId("previous").addEventListener("click", () => turnTo(view.cursors.slice(0, -1)));
byId("next").addEventListener("click", () => turnTo([...view.cursors, list.found.next]));
