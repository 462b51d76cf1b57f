// The pattern of a request's route, such as `/shops/:shop/payments`.
//
// `req.route` has only the part inside its router, and `req.baseUrl` has the request's own text, which can name a customer.
// This module therefore looks for the route among the application's routers. Their layers are undocumented, so the pattern only gets
// shorter if they have another form. `check oldest` and `check newest` test the supported versions.
"use strict";

/** @typedef {string | RegExp | (string | RegExp)[]} Path */
/** @typedef {{ path: Path }} Route */
/** @typedef {{ stack?: Layer[] }} Router */
/** @typedef {{ route?: Route, handle?: Router, rawPath?: Path, regexp?: RegExp, keys?: { name: string | number }[], slash?: boolean }} Layer */
/** @typedef {{ _router?: Router, router?: Router, parent?: Application, mountpath: Path }} Application */

/** Express 4 makes one of these of `/:name`, depending on its version. */
const PARAMETER = /\(\?:\\\/\(\[\^\\?\/\]\+\?\)\)|\\\/\(\?:\(\[\^\\?\/\]\+\?\)\)/g;

/** @type {WeakMap<Route, string>} */
const patterns = new WeakMap();

/**
 * Returns undefined outside a route, as in `app.use(idempotent(…))`. A router that is mounted twice has the pattern of its first mount.
 * @param {{ route?: Route, app?: Application }} req
 * @returns {string | undefined}
 */
function routePattern({ route, app }) {
  if (route?.path === undefined) return undefined;
  if (!patterns.has(route)) {
    // In Express 4, reading `app.router` throws.
    const mounts = findMounts(app?._router ?? app?.router, route, new Set()) ?? [];
    for (let inner = app; inner?.parent; inner = inner.parent) mounts.unshift(String(inner.mountpath));
    const start = mounts.map((mount) => mount.replace(/\/$/, "")).join("");
    patterns.set(route, start !== "" && route.path === "/" ? start : start + String(route.path));
  }
  return patterns.get(route);
}

/**
 * Returns the patterns of the mounts that lead from `router` to `route`, or undefined if there is no such way.
 * @param {Router | undefined} router
 * @param {Route} route
 * @param {Set<Router>} visited
 * @returns {string[] | undefined}
 */
function findMounts(router, route, visited) {
  if (!Array.isArray(router?.stack) || visited.has(router)) return undefined;
  visited.add(router);
  for (const layer of router.stack) {
    if (layer.route === route) return [];
    const inner = findMounts(layer.handle, route, visited);
    if (inner) return [mountPattern(layer), ...inner];
  }
  return undefined;
}

/**
 * Express 4 keeps only a regular expression of a mount, and the first versions of Express 5 keep nothing.
 * @param {Layer} layer
 * @returns {string}
 */
function mountPattern({ rawPath, regexp, keys = [], slash }) {
  if (rawPath !== undefined) return String(rawPath);
  if (regexp === undefined) return slash ? "" : "/*";
  const names = keys.map(({ name }) => name);
  const source = regexp.source.replace(/^\^/, "").replace(/\\\/\?\(\?=\\\/\|\$\)$/, "");
  return source.replace(PARAMETER, () => `/:${names.shift()}`).replace(/\\([/.-])/g, "$1");
}

module.exports = { routePattern };
