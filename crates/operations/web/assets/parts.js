// The elements that several pages share.

import { h } from "./dom.js";
import { count, kindName, time } from "./format.js";

/**
 * @typedef {import("./dom.js").Child} Child
 * @typedef {"ok" | "info" | "warning" | "unknown" | "critical"} Severity
 * @typedef {{name: string, contact: string, severity: Severity, is_local: boolean}} Server
 * @typedef {{id: ?string, kind: string, name: string}} Named
 * @typedef {Named & {severity: Severity, code: string, reason: string, action: string, meaning: string,
 *   nodes: number[]}} Problem
 * @typedef {Named & {severity: Severity, node: number, unix_ms: number, message: string}} Event
 * @typedef {{id: string, nodes: Server[], filter: string, expanded: Set<string>}} View
 *   What the reader has chosen, and the servers that node numbers refer to.
 */

const GLYPHS = { ok: "✓", info: "i", warning: "!", unknown: "?", critical: "✕" };

/** The glyph differs as well as the colour. @param {Severity} severity */
export function icon(severity) {
  return h(`span.icon.${severity}`, { role: "img", "aria-label": severity, "data-glyph": GLYPHS[severity] });
}

/** @param {string} id @param {string} [page] */
export function href(id, page = "detail") {
  return `#${new URLSearchParams({ page, id })}`;
}

/** @param {Named} object */
export function objectLink({ id, kind, name }) {
  return [h("span.muted", `${kindName(kind)} `), id ? h("a", { href: href(id) }, name) : h("bdi", name)];
}

/** @param {number[]} numbers @param {View} view @param {number} [most] */
export function serverLinks(numbers, view, most = Infinity) {
  const names = numbers.map((number) => view.nodes[number].name);
  if (names.length > most) return h("span", { title: names.join(", ") }, count(names.length, "server"));
  return names.map((name, at) => [at > 0 && ", ", h("a", { href: href(`server/${name}`) }, name)]);
}

/** Sets what is between backquotes as a command. @param {string} text */
export function prose(text) {
  const parts = text.split("`");
  // An unpaired backquote belongs to a name.
  return parts.length % 2 === 0 ? text : parts.map((part, at) => (at % 2 ? h("code", part) : part));
}

/** @param {string} title @param {Child} content @param {Child} [aside] */
export function section(title, content, aside) {
  return h("section", { "data-key": title }, h("div.heading", h("h2", title), aside), content);
}

/** @param {Child} title @param {Child} subtitle @param {Child} [aside] */
export function headline(title, subtitle, aside) {
  return h("div.heading.headline", h("div", h("h1", title), h("p.muted", subtitle)), aside);
}

/** @param {Child} text */
export function empty(text) {
  return h("p.card.empty", text);
}

export function filterBox() {
  return h("input", { id: "filter", type: "search", placeholder: "Filter", "aria-label": "Filter" });
}

/** @param {View} view @param {...string} texts */
export function matches(view, ...texts) {
  const all = texts.join(" ").toLowerCase();
  return view.filter.toLowerCase().split(" ").every((word) => all.includes(word));
}

/**
 * The first items, and a button for the others.
 * @template T
 * @param {T[]} items @param {number} limit @param {string} key @param {View} view @param {string} [what]
 * @returns {[T[], Child]}
 */
export function folded(items, limit, key, view, what = "more") {
  const isOpen = view.expanded.has(key);
  const attributes = { "data-action": "fold", "data-key": key, "aria-expanded": String(isOpen) };
  const button = h("button.more", attributes, isOpen ? "Show fewer" : `Show ${items.length - limit} ${what}`);
  return [isOpen ? items : items.slice(0, limit), items.length > limit && button];
}

/**
 * @param {Child[]} headings @param {Child[][]} rows @param {string} [layout] `list` stacks cells on a phone
 * @param {string[]} [keys] what identifies each row of a list, if its text can change
 */
export function table(headings, rows, layout = "list", keys) {
  const line = (/** @type {Child[]} */ cells, /** @type {number} */ at) => {
    const row = h("tr", cells.map((cell) => h("td", cell)));
    if (layout === "list") row.dataset.key = keys?.[at] ?? row.textContent;
    return row;
  };
  const head = h("thead", h("tr", headings.map((heading) => h("th", { scope: "col" }, heading))));
  return h("div.card.scroll", h(`table.${layout}`, head, h("tbody", rows.map(line))));
}

/** @param {Event[]} events @param {View} view */
export function eventTable(events, view) {
  const cells = (/** @type {Event} */ event) => [
    [icon(event.severity), " ", time(event.unix_ms)],
    serverLinks([event.node], view),
    objectLink(event),
    event.message,
  ];
  return events.length ? table(["Time", "Server", "Object", "Event"], events.map(cells)) : empty("No events.");
}

/** Problems with one code are folded, so that one cause does not bury another. @param {Problem[]} all @param {View} view */
export function problemList(all, view) {
  const entry = (/** @type {Problem} */ problem, /** @type {Child} */ more) =>
    h(`li.problem.${problem.severity}`, { "data-key": more ? problem.code : `${problem.code} ${problem.id}` },
      icon(problem.severity),
      h("div",
        h("p", h("strong", objectLink(problem)), ": ", h("bdi", prose(problem.reason))),
        view.id && h("p.muted", prose(problem.meaning)),
        h("p.small.muted",
          h("span", { title: problem.meaning }, problem.code),
          problem.nodes.length > 0 && [", seen by ", serverLinks(problem.nodes, view, 3)], " ", more)),
      h("p.next", h("b", "Next step "), prose(problem.action)));
  const group = (/** @type {string} */ code) => {
    const similar = all.filter((problem) => problem.code === code);
    const limit = view.id || code === "server-silent" ? 4 : 1;
    const [shown, more] = folded(similar, limit, code, view, "more like this");
    return shown.map((problem, at) => entry(problem, at === limit - 1 && more));
  };
  return h("ul.card", [...new Set(all.map((problem) => problem.code))].map(group));
}

/** @param {Problem} problem */
export function needsAction(problem) {
  return problem.severity !== "ok" && problem.severity !== "info";
}
