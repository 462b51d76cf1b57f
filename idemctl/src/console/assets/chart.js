// A line chart of everything since the page was opened.

const SVG = "http://www.w3.org/2000/svg";
// Above this, neighboring points are merged, so a page can stay open for weeks.
const POINTS_MAX = 600;
const SPAN_MS_MIN = 60_000;
const COLORS = 5;

/** Creates an element. Strings become text nodes, so untrusted text never becomes markup. */
export function element(tag, attributes, ...children) {
  const node = ["svg", "path"].includes(tag) ? document.createElementNS(SVG, tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) if (value != null) node.setAttribute(name, value);
  node.append(...children);
  return node;
}

export function duration(ms) {
  const [s, m, h, d] = [(ms / 1e3) % 60, (ms / 6e4) % 60, (ms / 36e5) % 24, ms / 864e5].map(Math.floor);
  return d > 0 ? `${d}d ${h}h` : h > 0 ? `${h}h ${m}m` : m > 0 ? `${m}m ${s}s` : `${Math.max(s, 0)}s`;
}

export class Chart {
  // Each point has a time, the number of samples in it, and the mean of each series. A missing value is a gap.
  #points = [];
  #samplesPerPoint = 1;
  #names = new Set();

  /** `ceiling` rounds the top of the axis up. */
  constructor(parent, { title, format, ceiling }) {
    Object.assign(this, { title, format, ceiling, node: element("figure", { class: "card chart" }) });
    parent.append(this.node);
    this.#draw({});
  }

  /** Adds one sample: an object with a number for each series that has one. */
  add(time, values) {
    for (const name of Object.keys(values)) this.#names.add(name);
    const [point, last] = [{ time, samples: 1, values }, this.#points.at(-1)];
    if (last && last.samples < this.#samplesPerPoint) this.#points.splice(-1, 1, merge(last, point));
    else this.#points.push(point);
    if (this.#points.length >= POINTS_MAX) {
      this.#points = this.#points.flatMap((point, index, all) => (index % 2 ? [merge(all[index - 1], point)] : []));
      this.#samplesPerPoint *= 2;
    }
    this.#draw(values);
  }

  #draw(latest) {
    const end = this.#points.at(-1)?.time ?? 0;
    const span = Math.max(end - (this.#points[0]?.time ?? 0), SPAN_MS_MIN);
    const top = this.ceiling(Math.max(0, ...this.#points.flatMap((point) => Object.values(point.values))));
    const line = (name) =>
      this.#points.map(({ time, values }, index) => {
        if (!(name in values)) return "";
        const continues = index > 0 && name in this.#points[index - 1].values;
        return `${continues ? "L" : "M"}${(100 - (100 * (end - time)) / span).toFixed(2)} ${(100 - (100 * values[name]) / top).toFixed(2)}h0`;
      });
    const colored = (node, index) => (node.style.setProperty("--color", `var(--series-${index % COLORS})`), node);
    const names = [...this.#names];
    const paths = names.map((name, index) => colored(element("path", { d: line(name).join("") }), index));
    const legend = names.map((name, index) => colored(element("li", {}, element("span", {}, `${name} `), name in latest ? this.format(latest[name]) : "–"), index));
    this.node.replaceChildren(
      element("figcaption", {}, element("h3", {}, this.title)),
      element("p", { class: "axis", "aria-hidden": true }, this.format(top)),
      element("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": true },
        element("path", { class: "grid", d: "M0 0H100M0 50H100M0 100H100" }), ...paths.reverse()),
      element("p", { class: "axis", "aria-hidden": true }, element("span", {}, `${duration(span)} ago`), "now"),
      element("ul", { class: "legend" }, ...legend),
    );
  }
}

function merge(older, newer) {
  const [samples, values] = [older.samples + newer.samples, { ...older.values, ...newer.values }];
  for (const name of Object.keys(older.values).filter((name) => name in newer.values)) {
    values[name] = (older.values[name] * older.samples + newer.values[name] * newer.samples) / samples;
  }
  return { time: newer.time, samples, values };
}
