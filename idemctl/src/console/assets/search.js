// The search box, and the answer whether a record has exactly its text as the key. list.js shows the operations that contain the text.

import { element } from "./chart.js";
import { button, byId, draw } from "./page.js";
import { get } from "./session.js";
import { go, linkedView, nameOf, onView, view, withOperation } from "./view.js";

const REFRESH_MS = 15_000;
const FINISHED = "A finished operation is found only by its whole key, including the prefix that the library adds.";

/** @typedef {{key: string, db: number, state: string}} Found */

const box = /** @type {HTMLInputElement} */ (byId("key"));
/** @type {{search?: string, epoch: number, askedAt: number, answer: import("./session.js").Answer | null}} */
let lookup = { epoch: 0, askedAt: 0, answer: null };
let epoch = 0;

/**
 * Keeps the answer current. A failed lookup waits for a change of the servers, because they count each denied read for an alert.
 * @param {number} present This number grows with each change of the servers' states.
 */
export function refreshSearch(present) {
  epoch = present;
  const { answer, askedAt } = lookup;
  if (!answer) return;
  const isDue = answer.error || answer.doubt ? answer.isLost || epoch !== lookup.epoch : performance.now() - askedAt >= REFRESH_MS;
  if (isDue) lookUp();
}

/** @type {Promise<Found[]>} The records of the latest lookup. They are empty if a later one has begun meanwhile. */
let records = Promise.resolve([]);

function lookUp() {
  const { search } = view();
  if (search !== lookup.search) drawAnswer(null);
  const own = (lookup = { search, epoch, askedAt: performance.now(), answer: null });
  if (!search) return;
  records = get(`records?${new URLSearchParams({ search })}`).then((answer) => {
    if (own !== lookup) return [];
    lookup.answer = answer;
    drawAnswer(answer);
    return answer.records ?? [];
  });
}

/** @param {import("./session.js").Answer | null} answer */
function drawAnswer(answer) {
  draw(byId("answer"), answer, () => (answer ? [element("p", {}, ...verdict(answer)), element("p", { class: "quiet" }, FINISHED)] : []));
}

/** @param {import("./session.js").Answer} answer */
function verdict({ records: found = [], key, doubt, error }) {
  /** @param {Found} record */
  const link = (record) => [" ", button(nameOf(record), () => go(withOperation(record)), nameOf(record) || "(empty)"), ` (${record.state})`];
  if (found.length > 0) return [found.length > 1 ? "Records in several databases have exactly this key:" : "A record has exactly this key:", ...found.flatMap(link)];
  if (error || doubt) return [`The console cannot tell whether a record has exactly this key: ${error ?? doubt}`];
  return ["No record has exactly the key ", element("code", {}, key), "."];
}

onView((isRepeated) => {
  const { search } = view();
  if (search === lookup.search && !isRepeated) return;
  box.value = search ?? "";
  document.body.classList.toggle("searching", Boolean(search));
  lookUp();
});

byId("search")?.addEventListener("submit", async (event) => {
  event.preventDefault();
  const [search, link] = [box.value, linkedView(box.value)];
  if (link) box.value = link.search ?? "";
  // The filters end here, because they could hide a match.
  go(link ?? { search });
  if (link || !search) return;
  const [address, found] = [location.href, await records];
  if (found.length === 1 && location.href === address) go(withOperation(found[0]), { replaces: true });
});

addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target instanceof HTMLInputElement || document.querySelector("dialog[open]")) return;
  event.preventDefault();
  box.focus();
  box.select();
});
