// The page of one server, object or brick.

import { charts } from "./charts.js";
import { h } from "./dom.js";
import { drawing } from "./drawing.js";
import { bytes, capital, kindName, microseconds, time } from "./format.js";
import { eventTable, headline, href, icon, needsAction, problemList, section, serverLinks, table } from "./parts.js";

/**
 * @typedef {{name: string, labels: Record<string, string>, value: number}} Sample
 * @typedef {{node: number, state: string, properties: Record<string, string>, samples: Sample[]}} Report
 */

/** @type {import("./pages.js").Page} */
export function detail({ detail, rows, problems, events, history }, view) {
  if (!detail) return headline("Not found", `No server reports ${view.id} now.`);
  const server = view.nodes[detail.node];
  const aliases = detail.aliases?.filter((alias) => alias !== detail.name) ?? [];
  const [urgent, notes] = [problems.filter(needsAction), problems.filter((problem) => !needsAction(problem))];
  const activity = charts(history, false);
  return [
    headline(
      [icon((server ?? detail).severity), h("bdi", detail.name)],
      [capital(kindName(detail.kind)), server && `, ${server.contact}`, aliases.length > 0 && `, also known as ${aliases.join(", ")}`],
      server && h("a", { href: href(detail.name, "loss") }, "What if it were lost?")),
    urgent.length > 0 && section("Problems", problemList(urgent, view)),
    rows.length > 0 && section("Layout", drawing(rows, view)),
    activity && section("Activity", activity),
    notes.length > 0 && section("Notes", problemList(notes, view)),
    detail.daemons?.length > 0 &&
      section("Daemons", table(["Daemon", "Process", "Version", "Started", "Instance"], detail.daemons.map(daemon))),
    detail.views?.length > 0 && section("What each server reports", comparison(detail.views, detail.kind, view)),
    section("Events", eventTable(events, view)),
  ];
}

/** @param {{up: boolean, program: string, pid: number, version: string, started: string, instance: string}} own */
function daemon({ up, program, pid, version, started, instance }) {
  return [[icon(up ? "ok" : "critical"), " ", program], pid, version, time(started), instance];
}

/** @param {Sample} sample @param {string} kind @returns {[string, string]} */
function measurement({ name, labels, value }, kind) {
  const [, words, unit] = name.match(/^(?:lockstep_)?(.*?)(_bytes|_microseconds)?$/s);
  const parts = Object.entries(labels).filter(([key]) => key !== kind && key !== "volume").map(([, part]) => ` (${part})`);
  const title = words.replace(`${kind}_`, "").replaceAll("_", " ") + (unit === "_microseconds" ? " time" : "");
  return [title + parts.join(""), ({ _bytes: bytes, _microseconds: microseconds }[unit] ?? String)(value)];
}

/** Servers that report the same share a column. @param {Report[]} reports @param {string} kind @param {import("./parts.js").View} view */
function comparison(reports, kind, view) {
  /** @type {Map<string, {nodes: number[], facts: Map<string, string>}>} */
  const distinct = new Map();
  for (const { node, state, properties, samples } of reports) {
    // A volume's bricks have pages of their own.
    const own = samples.filter((sample) => kind !== "volume" || !sample.labels.brick);
    const facts = [["state", state], ...Object.entries(properties), ...own.map((sample) => measurement(sample, kind))];
    const key = JSON.stringify(facts);
    distinct.set(key, { nodes: [...(distinct.get(key)?.nodes ?? []), node], facts: new Map(facts) });
  }
  const columns = [...distinct.values()];
  const names = [...new Set(columns.flatMap(({ facts }) => [...facts.keys()]))];
  return table(
    ["Property", ...columns.map(({ nodes }) => serverLinks(nodes, view))],
    names.map((name) => [name, ...columns.map(({ facts }) => facts.get(name) ?? "–")]),
    "comparison");
}
