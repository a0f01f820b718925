// The charts of throughput, latency, resync and healing.

import { h } from "./dom.js";
import { bytes, count, duration, microseconds, speed } from "./format.js";

/**
 * @typedef {Record<string, (?number)[] | undefined>} History `age` in seconds, and the values of each channel
 * @typedef {{name: string, values?: (?number)[], style?: string, format: (value: number) => string}} Series
 *   Without a style, only the current value is shown.
 */

const LAYERS = Object.entries({ filesystem: "File system", mirror: "Mirror", brick: "Brick" });
/** Points that are further apart are not joined. */
const GAP_S = 15;

/** @param {History} history @param {boolean} showsEmpty */
export function charts(history, showsEmpty) {
  const throughput = LAYERS.flatMap(([layer, name]) => ["write", "read"].map((way) => (
    { name: `${name} ${way}s`, values: history[`${layer}_${way}`], style: `of-${layer}.${way}`, format: speed })));
  const latency = LAYERS.map(([layer, name]) => {
    // A mount times only a sample of its requests, so the time covers all requests since the previous sample.
    let requests = 0;
    const values = history[`${layer}_requests`]?.map((added, at) => {
      const time = history[`${layer}_time`]?.[at];
      requests += added ?? 0;
      if (!time || !requests) return null;
      const mean = time / requests;
      requests = 0;
      return mean;
    });
    return { name, values, style: `of-${layer}`, format: microseconds };
  });
  const resync = [
    { name: "Speed", values: history.resync, style: "of-mirror", format: speed },
    { name: "Out of sync", values: history.out_of_sync, format: bytes },
  ];
  const healing = [
    { name: "To heal", values: history.heal_pending, style: "of-brick", format: (files) => count(files, "file") },
    { name: "Copying", values: history.heal_copied, format: speed },
  ];
  const figures = [["Throughput", throughput], ["Mean latency", latency], ["Resync", resync], ["Healing", healing]]
    .map(([title, series]) => [title, series.filter((own) => own.values)])
    .filter(([, series]) => showsEmpty || series.length)
    .map(([title, series]) => h("figure.card", { "data-key": title }, h("figcaption", title), chart(series, history.age)));
  return figures.length > 0 && h("div.charts", figures);
}

/** A round number for the top of the axis. @param {number} peak @param {boolean} isBinary */
function ceiling(peak, isBinary) {
  if (isBinary) return 2 ** Math.ceil(Math.log2(Math.max(peak, 1024)));
  const decade = 10 ** Math.floor(Math.log10(Math.max(peak, 10)));
  return [1, 2, 4, 6, 10].find((step) => step * decade >= peak) * decade;
}

/** @param {Series[]} series @param {number[]} ages */
function chart(series, ages) {
  const drawn = series.filter((own) => own.style);
  if (drawn.length === 0) return h("p.muted", "Nothing reports this.");
  const { format } = drawn[0];
  const peak = Math.max(...drawn.flatMap((own) => own.values));
  const top = ceiling(peak, format === speed);
  const span = [15, 30, 45, 60, 90, 120, 180].find((seconds) => seconds >= ages[0]) ?? 240;
  const path = (/** @type {Series} */ { values, style }) => {
    const steps = values.map((value, at) => {
      if (value === null) return "";
      const point = `${Math.max(0, 100 - (ages[at] / span) * 100).toFixed(2)} ${(100 - (value / top) * 100).toFixed(1)}`;
      const isJoined = at > 0 && values[at - 1] !== null && ages[at - 1] - ages[at] < GAP_S;
      return isJoined ? `L${point}` : `M${point}h0.01`;
    });
    return h(`path.series.${style}`, { d: steps.join("") });
  };
  const entry = (/** @type {Series} */ own) => {
    const now = own.values.at(-1);
    return h("li", h(own.style ? `i.series.${own.style}` : "i"), own.name, h("b", now === null ? "–" : own.format(now)));
  };
  return [
    h("div.axis", h("span", format(top)), h("span", `peak ${format(peak)}`)),
    h("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" },
      h("path.rule", { d: "M0 0H100M0 50H100M0 100H100" }), drawn.map(path)),
    h("div.axis", h("span", `${duration(span)} ago`), h("span", "now")),
    h("ul.legend", series.map(entry)),
  ];
}
