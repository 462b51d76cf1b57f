// Keeps the keyboard's place when the focused control is redrawn or disappears.
//
// A button that can be redrawn has its identity in `data-place`. Its region is the nearest ancestor with an id, which stays.

/** @typedef {{node?: HTMLElement, region: Element | null | undefined, name?: string, index: number}} Place */

/** @param {Place["region"]} region */
const buttonsOf = (region) => [...(region?.querySelectorAll("button") ?? [])];

/** @returns {Place | null} */
export function currentPlace() {
  const node = document.activeElement;
  if (!(node instanceof HTMLElement) || node === document.body) return null;
  const region = node.parentElement?.closest("[id]");
  return { node, region, name: node.dataset.place, index: buttonsOf(region).findIndex((button) => button === node) };
}

/**
 * Focuses the same control, or else the one that has moved into its position, or else the nearest heading.
 * @param {Place} place
 * @param {FocusOptions} [options]
 */
export function returnTo({ node, region, name, index }, options) {
  const buttons = buttonsOf(region);
  const same = buttons.find((button) => name !== undefined && button.dataset.place === name);
  const headings = [region?.closest("section")?.querySelector("h2"), document.querySelector("h1")];
  [node, same, buttons[Math.min(index, buttons.length - 1)], ...headings].find((candidate) => candidate?.checkVisibility())?.focus(options);
}

/** @param {() => void} change */
export function keepingPlace(change) {
  const place = currentPlace();
  change();
  if (place && !place.node?.checkVisibility()) returnTo(place, { preventScroll: true });
}
