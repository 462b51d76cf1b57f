// What all parts of the page share: requests, and small pieces of the document.

import { element } from "./chart.js";

export const byId = (id) => document.getElementById(id);
export const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 }).format;

/** Resolves to the endpoint's object, or to `{ error }`. */
export async function get(path, signal) {
  try {
    const response = await fetch(`api/${path}`, { signal });
    return response.ok ? await response.json() : { error: (await response.text()) || `The request has failed with ${response.status}.` };
  } catch {
    return { error: "idemctl console does not answer. Start it again, and open its new address." };
  }
}

const drawn = new WeakMap();

/** Rebuilds `parent` only if `data` has changed, because that loses the focus and the selection. */
export function draw(parent, data, build) {
  const signature = JSON.stringify(data);
  if (drawn.get(parent) !== signature) parent.replaceChildren(...build(data));
  drawn.set(parent, signature);
}

export function setText(node, text) {
  if (node.textContent !== text) node.textContent = text;
}

export function pair(name, value, attributes = {}) {
  return element("div", attributes, element("dt", {}, name), element("dd", {}, value));
}

export function command(text) {
  // A line breaks between words, and not after the dashes of a flag.
  const code = element("code", {}, ...text.split(/( )/).map((word) => (word === " " ? word : element("span", {}, word))));
  const button = element("button", { type: "button", "aria-live": "polite" }, "Copy");
  button.addEventListener("click", async () => {
    getSelection().selectAllChildren(code);
    button.textContent = await navigator.clipboard.writeText(text).then(() => "Copied", () => "Ctrl+C");
    setTimeout(() => (button.textContent = "Copy"), 2000);
  });
  return element("div", { class: "command" }, code, button);
}
