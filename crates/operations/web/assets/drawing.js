// The drawing: a column for each server, and a row for each object that lies across its servers.

import { h } from "./dom.js";
import { duration, kindName, speed } from "./format.js";
import { folded, href, icon, matches } from "./parts.js";

/**
 * @typedef {import("./parts.js").View} View
 * @typedef {import("./parts.js").Severity} Severity
 * @typedef {{node: number, severity: Severity, label: string, detail: string, id: ?string}} Mark
 * @typedef {{marks: Mark[], line: "none" | "solid" | "broken", receivers: number[]}} Strand
 * @typedef {{activity: string, ratio: number, bytes_per_second: ?number, seconds_left: ?number}} Progress
 * @typedef {{id: string, kind: string, name: string, severity: Severity, state: string, progress: ?Progress,
 *   is_encrypted: ?boolean, strands: Strand[]}} Row
 */

const LAYERS = [
  ["Daemons", ["daemon"]],
  ["File systems", ["filesystem"]],
  ["Mirrors", ["mirror"]],
  ["Volumes and their bricks", ["volume"]],
  ["Resources", ["resource"]],
  ["Membership and locks", ["cluster", "witness", "pool", "lockspace"]],
];
const ROWS_SHOWN = 8;
/** In a narrower column, a mark is only its icon. */
const LABELLED_COLUMN_PX = 135;
/** In a narrower column, the server's name is set vertically. */
const NAMED_COLUMN_PX = 58;
/** One silent server puts many rows in doubt, which must not hide those with a known fault. */
const URGENCY = { ok: 0, info: 0, unknown: 1, warning: 2, critical: 3 };
const collator = new Intl.Collator("en", { numeric: true });

/** @param {Row} row */
function nodesOf(row) {
  return row.strands.flatMap((strand) => strand.marks.map((mark) => mark.node));
}

/** @param {Row[]} all @param {View} view */
export function drawing(all, view) {
  const names = (/** @type {Row} */ row) => nodesOf(row).map((node) => view.nodes[node].name);
  const rows = all
    .filter((row) => matches(view, kindName(row.kind), row.name, row.state, row.severity, ...names(row)))
    .sort((a, b) => URGENCY[b.severity] - URGENCY[a.severity] || collator.compare(a.id, b.id));
  const used = new Set(view.id || view.filter ? rows.flatMap(nodesOf) : []);
  const columns = [...view.nodes.keys()].filter((node) => used.size === 0 || used.has(node));
  const width = document.querySelector("main").clientWidth;
  const columnPx = (width > 720 ? width - 330 : width - 24) / columns.length;
  const density = columnPx < NAMED_COLUMN_PX ? "dense.narrow" : columnPx < LABELLED_COLUMN_PX ? "dense" : "";
  const layer = ([title, kinds]) => {
    const own = rows.filter((row) => kinds.includes(row.kind));
    const [shown, more] = folded(own, ROWS_SHOWN, title, view);
    const heading = h("h3", h("span", title, " ", h("span.tally", own.length), " ", more));
    return own.length > 0 && h("div", { "data-key": title }, heading, shown.map((row) => line(row, columns, view)));
  };
  const servers = columns.map((node) => view.nodes[node]);
  const nothing = view.filter ? "Nothing matches the filter." : "No mirror, cluster, file system or volume is reported.";
  return h("div.card.scroll.frame",
    h(`div.drawing.${density}`, { style: `--columns: ${columns.length}` },
      h("div.lanes.columns", servers.map(({ contact }) => h(contact === "answering" ? "div" : "div.silent"))),
      h("div.row.servers", h("h3.label", "Servers"), h("div.columns", servers.map(server))),
      LAYERS.map(layer),
      rows.length === 0 && h("p.empty", nothing)));
}

/** @param {import("./parts.js").Server} node */
function server({ name, contact, severity, is_local }) {
  const isSilent = contact !== "answering";
  return h(`a.server.${severity}.${isSilent ? "silent" : ""}`,
    { href: href(`server/${name}`), title: `${name}: ${contact}`, "data-key": name },
    icon(severity),
    h("span.words", h("b", name), h("small", is_local && !isSilent ? "this console" : contact)));
}

/** @param {Row} row @param {number[]} columns @param {View} view */
function line(row, columns, view) {
  const link = row.is_encrypted ? h("span.tag.ok", "TLS") : h("span.tag.warning", "in the clear");
  const hasKind = LAYERS.at(-1)[1].includes(row.kind);
  return h(`div.row.${row.kind}`, { "data-key": row.id },
    h("div.label", icon(row.severity),
      h("div",
        hasKind && h("span.muted", `${row.kind} `),
        h("a", { href: href(row.id) }, row.name), " ", row.is_encrypted !== null && link,
        h("p.small.muted", row.state),
        row.progress && progress(row.progress))),
    h("div.columns", row.strands.filter(({ marks }) => marks.length).map((own) => strand(own, row, columns, view))));
}

/** @param {Progress} work */
function progress({ activity, ratio, bytes_per_second, seconds_left }) {
  const facts = [
    `${activity} ${Math.floor(ratio * 100)}%`,
    bytes_per_second !== null && speed(bytes_per_second),
    seconds_left !== null && `${duration(seconds_left)} left`,
  ];
  return [h("progress", { value: ratio, "aria-label": activity }), h("p.small", facts.filter(Boolean).join(", "))];
}

/** @param {Strand} own @param {Row} row @param {number[]} columns @param {View} view */
function strand({ marks, line, receivers }, row, columns, view) {
  const nodes = columns.filter((node) => marks.some((mark) => mark.node === node));
  const [first, last] = [nodes[0], nodes.at(-1)].map((node) => columns.indexOf(node));
  const direction = receivers.map((node) => (node === nodes[0] ? "leftward" : "rightward")).join(".");
  const meaning = line === "broken"
    ? "disconnected"
    : receivers.map((node) => `copies to ${view.nodes[node].name}`).join(" and ");
  const caption = line === "broken" ? meaning : row.progress?.activity ?? (meaning ? "writes" : "connected");
  const wire = h(`div.wire.${line}.${direction}`,
    meaning && { role: "img", "aria-label": meaning, title: meaning },
    row.kind === "mirror" && h("small", caption));
  const cell = (/** @type {number} */ node) =>
    h("div.cell", { style: `grid-column: ${columns.indexOf(node) - first + 1}` },
      marks.filter((own) => own.node === node).map((own) => mark(own, view)));
  return h("div.strand.columns", { style: `grid-column: ${first + 1} / ${last + 2}; --columns: ${last - first + 1}` },
    line !== "none" && last > first && wire, nodes.map(cell));
}

/** @param {Mark} own @param {View} view */
function mark({ node, severity, label, detail, id }, view) {
  const title = `${view.nodes[node].name}: ${label} ${detail}`.trim();
  const leads = label === "Primary" || label === "promoted";
  // On the overview, hundreds of bricks would be in the way of the Tab key.
  const kind = id ? { href: href(id), tabindex: view.id ? null : -1 } : { role: "img" };
  return h(`${id ? "a" : "span"}.mark.${severity}.${leads ? "leads" : ""}`, { title, "aria-label": title }, kind,
    icon(severity), h("span.words", h("b", label), detail && h("small", detail)));
}
