// The dialog with one operation.
//
// The operator opens it, asks the provider, and then copies a command. That command must name the attempt from before the question, so
// an open dialog never refreshes by itself. A later reading shows a warning if another attempt has the key by then.

import { duration, element } from "./chart.js";
import { currentPlace, returnTo } from "./focus.js";
import { button, byId, command, pair, setText } from "./page.js";
import { get, onSignIn } from "./session.js";
import { go, nameOf, onView, view } from "./view.js";

const OUTDATED = "A newer attempt has taken this key since it was first opened. The provider's earlier answer is outdated, so ask again.";

const [dialog, body] = [byId("operation"), byId("operation-body")];
// The open operation: `key`, `db`, the keyboard's `place` before it, the number of its `readings`, and the time of the shown one.
let open = null;
// The requests of one route share their name, so the operator enters it only once.
let deriveName = "";

function followView() {
  const { key, db = "0" } = view();
  if (open && open.key === key && open.db === db) return;
  close();
  if (key === undefined) return;
  // After a reload, the keyboard continues at the operation's row.
  const place = currentPlace() ?? { region: byId("abandoned"), name: nameOf({ key, db }), index: -1 };
  open = { key, db, place, readings: 0, readAt: null };
  body.replaceChildren();
  dialog.showModal();
  read();
}

function close() {
  if (!open) return;
  dialog.close();
  returnTo(open.place);
  open = null;
}

/** After a failure, the earlier reading stays, with its time. */
async function read() {
  const [own, reading] = [open, ++open.readings];
  setText(byId("operation-note"), "Reading…");
  drawTime();
  const found = await get(`key?${new URLSearchParams({ key: own.key, db: own.db })}`);
  if (own !== open || reading !== own.readings) return;
  // The page explains how to sign in. The view stays, so the dialog opens afterwards.
  if (found.isSignedOut && own.readAt === null) return close();
  setText(byId("operation-note"), found.error ?? "");
  if (found.error) return;
  own.readAt = Date.now();
  drawTime();
  drawOperation(own, found);
}

function drawTime() {
  const at = (ms) => `Read ${duration(Date.now() - ms)} ago, at ${new Date(ms).toISOString().slice(0, 19)}Z. It does not refresh by itself.`;
  setText(byId("operation-time"), open?.readAt ? at(open.readAt) : "");
}

function drawOperation({ key, db }, { state, is_unknown, rows, owner, attempt, needs_name, choices }) {
  const tone = { completed: "fine", abandoned: "warning" }[state];
  const row = ([name, value]) =>
    ["state", "kind", "created", "hold", "deadline"].includes(name)
      ? pair(name, value, { "data-tone": name === "state" ? tone : null })
      : pair(name, element("code", {}, value));
  body.replaceChildren(element("dl", {}, ...rows.map(row)));
  if (attempt && isNewer(attempt, nameOf({ key, db }), Boolean(choices))) body.prepend(element("p", { class: "outdated", role: "alert" }, OUTDATED));
  if (is_unknown) body.append(element("p", { class: "advice" }, button("search", () => go({ search: key }), "List the unfinished operations that contain it")));
  if (needs_name) body.append(deriveForm(key, db, owner));
  if (!choices) return;
  body.append(element("p", { class: "advice" }, choices.advice),
    ...choices.commands.flatMap(({ condition, command: text }) => [element("h3", {}, condition), command(text)]));
}

/**
 * Whether commands were shown for another attempt before, and notes this one if it is the first. The tab's storage covers a key that is
 * opened again, and the address covers a link that a colleague opens later. Both survive a reload.
 */
function isNewer(attempt, name, hasCommands) {
  const older = [view().attempt, sessionStorage.getItem(name)].find((known) => known && known !== attempt);
  if (hasCommands) {
    sessionStorage.setItem(name, older ?? attempt);
    if (!view().attempt) go({ ...view(), attempt: older ?? attempt }, { replaces: true });
  }
  return Boolean(older);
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
    if (found.owner !== owner) return output.replaceChildren("This attempt no longer has the key. Read it again, and then ask the provider.");
    output.replaceChildren(command(found.derived_id),
      element("p", { class: "quiet" }, "A wrong name gives an id without a charge, so first try the name on a completed request."));
  });
  return form;
}

const leave = () => go({ ...view(), key: undefined, db: "", attempt: "" });

onView(followView);
onSignIn(followView);
// Escape fires `cancel` at once. The event `close` comes later, perhaps after the operator's next search.
dialog.addEventListener("cancel", leave);
byId("close").addEventListener("click", leave);
byId("read-again").addEventListener("click", read);
setInterval(drawTime, 1000);
