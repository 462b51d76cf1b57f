// The view: the search, the filters, the page and the open operation.
//
// The address is its only store, so reload, Back, Forward and a copied link all show the same. A control only calls `go`, and each part
// of the page follows through `onView`. The view is in the fragment, which has no limit on its length at the server.

const NAMES = /** @type {const} */ (["search", "prefix", "worker", "after", "key", "db", "attempt"]);
// A link of any console, perhaps in a chat's quotes or brackets. Its port is that of the sender's console.
const LINK = /^\W*(?:http:\/\/)?(?:127\.0\.0\.1|localhost|\[::1\])(?::\d+)?\/(?:[0-9a-f]{32}\/?)?(?:#([\w%+=&.*-]*))?\W*$/;

/** @typedef {Partial<Record<(typeof NAMES)[number], string>>} View A field without a value is absent. Only `key` can be empty. */

/** @type {((isRepeated: boolean) => void)[]} */
const listeners = [];

/**
 * @param {Record<string, string | undefined>} fields
 * @returns {Record<string, string>}
 */
function normalized(fields) {
  const present = NAMES.filter((name) => (name === "key" ? fields.key !== undefined : fields[name]));
  return Object.fromEntries(present.map((name) => [name, String(fields[name])]));
}

/** @param {string} fragment A full stop or a star at its end belongs to the sentence around a link. */
const parse = (fragment) => normalized(Object.fromEntries(new URLSearchParams(fragment.replace(/[.*]+$/, ""))));

/** @returns {View} */
export const view = () => parse(location.hash.slice(1));

/**
 * The view of a console's link, or null for any other text.
 * @param {string} text
 * @returns {View | null}
 */
export function linkedView(text) {
  const link = LINK.exec(text);
  return link && parse(link[1] ?? "");
}

/**
 * Shows `next`. With `replaces`, Back skips the present view.
 * @param {View} next
 */
export function go(next, { replaces = false } = {}) {
  const fragment = String(new URLSearchParams(normalized(next))).replaceAll(".", "%2E").replaceAll("*", "%2A");
  const isRepeated = fragment === location.hash.slice(1);
  history[replaces || isRepeated ? "replaceState" : "pushState"](null, "", fragment ? `/#${fragment}` : "/");
  showView(isRepeated);
}

/**
 * The present view with this operation open.
 * @param {{key: string, db: number}} operation
 * @returns {View}
 */
export const withOperation = ({ key, db }) => ({ ...view(), key, db: db ? String(db) : "", attempt: "" });

/**
 * The key as the page shows it. This also identifies the key's buttons.
 * @param {{key: string, db?: number | string}} operation
 */
export const nameOf = ({ key, db }) => (Number(db) ? `${key} --db ${db}` : key);

/** @param {(isRepeated: boolean) => void} listener `isRepeated` means that the operator has asked for the same view again. */
export function onView(listener) {
  listeners.push(listener);
}

export function showView(isRepeated = false) {
  for (const listener of listeners) listener(isRepeated);
}

addEventListener("popstate", () => showView());
