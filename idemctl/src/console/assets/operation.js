// The dialog with one operation.
//
// The operator opens it, asks the provider, and then copies a command. That command must name the attempt from before the question, so
// an open dialog never refreshes. A key that is opened again shows a warning if its owner has changed.

import { element } from "./chart.js";
import { byId, command, get, pair } from "./page.js";

const OUTDATED = "A newer attempt has taken this key since you first opened it. The provider's earlier answer is outdated, so ask again.";

let lookups = 0;
// The requests of one route share their name, so the operator enters it only once.
let deriveName = "";

/** Opens the dialog, and resolves to what `showOperation` needs, or to null if a later search has begun. */
export async function findOperation(key, db) {
  const lookup = ++lookups;
  byId("operation-body").replaceChildren("Searching…");
  byId("operation").showModal();
  const found = await get(`key?${new URLSearchParams({ key, db })}`);
  return lookup === lookups ? { ...found, key, db } : null;
}

export function showOperation({ key, db, state, rows, owner, needs_name, choices, error }) {
  const body = byId("operation-body");
  if (error) return body.replaceChildren(error);
  const tone = { completed: "fine", abandoned: "warning" }[state];
  const row = ([name, value]) =>
    ["state", "kind", "created", "hold", "deadline"].includes(name)
      ? pair(name, value, { "data-tone": name === "state" ? tone : null })
      : pair(name, element("code", {}, value));
  body.replaceChildren(element("dl", {}, ...rows.map(row)));
  if (needs_name) body.append(deriveForm(key, db, owner));
  if (!choices) return;
  if (firstOwner(key, db, owner) !== owner) body.append(element("p", { class: "outdated", role: "alert" }, OUTDATED));
  body.append(element("p", { class: "advice" }, choices.advice),
    ...choices.commands.flatMap(({ condition, command: text }) => [element("h3", {}, condition), command(text)]));
}

/** The owner for which this tab has first shown commands. The storage survives a reload. */
function firstOwner(key, db, owner) {
  const name = `${Number(db)} ${key}`;
  if (sessionStorage.getItem(name) === null) sessionStorage.setItem(name, owner);
  return sessionStorage.getItem(name);
}

/** Shows the id by which the provider knows an HTTP request. Only the handler's code has the name for it. */
function deriveForm(key, db, owner) {
  const input = element("input", { value: deriveName, required: "", autocapitalize: "off", spellcheck: "false" });
  const output = element("output", {});
  const form = element("form", { class: "derive" },
    element("label", {}, "The provider knows this request by a derived id. Enter the name in the handler's derive(…):", input),
    element("button", {}, "Show id"), output);
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    const name = (deriveName = input.value);
    output.replaceChildren();
    const found = await get(`key?${new URLSearchParams({ key, db, derive: name })}`);
    if (name !== deriveName) return;
    if (found.error) return output.replaceChildren(found.error);
    if (found.owner !== owner) return output.replaceChildren("This attempt no longer has the key. Open the key again, and then ask the provider.");
    output.replaceChildren(command(found.derived_id),
      element("p", { class: "quiet" }, "A wrong name gives an id without a charge, so first try the name on a completed request."));
  });
  return form;
}
