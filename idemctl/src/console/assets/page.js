// Small pieces of the document that all parts of the page share.

import { element } from "./chart.js";
import { keepingPlace } from "./focus.js";

export const byId = (id) => document.getElementById(id);
export const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 }).format;
export const counted = (count, noun) => `${whole(count)} ${noun}${count === 1 ? "" : "s"}`;
export const capitalized = (word) => word[0].toUpperCase() + word.slice(1);

const drawn = new WeakMap();

/** Rebuilds `parent` only if `data` has changed, because that loses the selection. */
export function draw(parent, data, build) {
  const signature = JSON.stringify(data);
  if (drawn.get(parent) !== signature) keepingPlace(() => parent.replaceChildren(...build(data)));
  drawn.set(parent, signature);
}

export function setText(node, text) {
  if (node.textContent !== text) node.textContent = text;
}

export function pair(name, value, attributes = {}) {
  return element("div", attributes, element("dt", {}, name), element("dd", {}, value));
}

/** `place` identifies the button after a redraw. */
export function button(place, onClick, ...children) {
  const node = element("button", { type: "button", "data-place": place }, ...children);
  node.addEventListener("click", onClick);
  return node;
}

export function command(text) {
  // A line breaks between words, and not after the dashes of a flag.
  const code = element("code", {}, ...text.split(/( )/).map((word) => (word === " " ? word : element("span", {}, word))));
  const copy = button(text, async () => {
    getSelection().selectAllChildren(code);
    copy.textContent = await navigator.clipboard.writeText(text).then(() => "Copied", () => "Ctrl+C");
    setTimeout(() => (copy.textContent = "Copy"), 2000);
  }, "Copy");
  copy.ariaLive = "polite";
  return element("div", { class: "command" }, code, copy);
}
