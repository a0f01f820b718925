// The pages of the navigation bar. Each takes the data that api.rs sends for it.

import { charts } from "./charts.js";
import { h } from "./dom.js";
import { drawing } from "./drawing.js";
import { capital, count, kindName } from "./format.js";
import {
  empty, eventTable, filterBox, folded, headline, href, icon, matches, needsAction, objectLink, problemList, prose,
  section, serverLinks, table,
} from "./parts.js";

/** @typedef {(data: Record<string, any>, view: import("./parts.js").View) => import("./dom.js").Child} Page */

const HEADLINES = {
  ok: "Everything is working",
  info: "Everything is working",
  warning: "Working, but degraded",
  unknown: "Part of the state is unknown",
  critical: "Action is needed",
};
const VERDICTS = { ok: "no effect", info: "no outage", warning: "degraded", unknown: "uncertain", critical: "outage" };
const LINT_SEVERITIES = { error: "critical", warning: "warning", unchecked: "unknown", note: "info" };

/** @type {Page} */
export function overview({ summary, rows, problems, events, history }, view) {
  const [urgent, notes] = [problems.filter(needsAction), problems.filter((problem) => !needsAction(problem))];
  const answering = view.nodes.filter((node) => node.contact === "answering").length;
  const facts = [
    ...summary.clusters.map((name) => `Cluster ${name}`),
    `${answering} of ${count(view.nodes.length, "server")} answering`,
    ...["filesystem", "mirror", "volume"]
      .map((kind) => [rows.filter((row) => row.kind === kind).length, kindName(kind)])
      .filter(([number]) => number > 0)
      .map(([number, noun]) => count(number, noun)),
  ];
  const severity = summary.severity === "info" ? "ok" : summary.severity;
  const title = rows.length === 0 && severity === "ok" ? "Nothing is configured yet" : HEADLINES[severity];
  return [
    headline([icon(severity), title], facts.join(" · ")),
    urgent.length > 0 && section("Problems", problemList(urgent, view)),
    section("Cluster", drawing(rows, view), filterBox()),
    section("Activity", charts(history, true)),
    notes.length > 0 && section("Notes", problemList(notes, view)),
    section("Recent events", eventTable(events, view), h("a", { href: href("", "events") }, "All events")),
  ];
}

/** @type {Page} */
export function events(data, view) {
  const wanted = data.events.filter((event) =>
    matches(view, event.severity, view.nodes[event.node].name, kindName(event.kind), event.name, event.message));
  return [
    headline("Events", "From all servers, newest first, in this browser's time zone.", filterBox()),
    eventTable(wanted, view),
  ];
}

/** @type {Page} */
export function loss({ verdicts, loss }, view) {
  const choice = ({ name }, /** @type {number} */ at) =>
    h(`a.server.${verdicts[at]}`, { "data-key": name, href: href(name, "loss"), "aria-current": at === loss?.node && "true" },
      icon(verdicts[at]), h("span.words", h("b", name), h("small", VERDICTS[verdicts[at]])));
  const cells = (effect) => [[icon(effect.severity), " ", VERDICTS[effect.severity]], objectLink(effect), prose(effect.text)];
  const server = view.nodes[loss?.node];
  return [
    headline("What if a server were lost?", "Predicted from the current state. Nothing is changed."),
    h("div.choices", view.nodes.map(choice)),
    server
      ? section(`Without ${server.name}`, [
        server.contact !== "answering" && empty("This server does not answer, so the list may be incomplete."),
        loss.effects.length
          ? table(["Effect", "Object", "What would happen"], loss.effects.map(cells), "list", loss.effects.map(({ id }) => id))
          : empty("Nothing that is reported depends on this server."),
      ])
      : empty("Choose a server to see what depends on it."),
    loss?.scheduler && section("The scheduler's plan", h("pre.card", loss.scheduler)),
  ];
}

/** @type {Page} */
export function lint({ lint: { findings, missing } }, view) {
  const order = Object.keys(LINT_SEVERITIES);
  const entry = ([finding, nodes]) => {
    const severity = order.includes(finding.severity) ? LINT_SEVERITIES[finding.severity] : "unknown";
    return h(`li.problem.${severity}`, icon(severity),
      h("div",
        h("p", finding.file && [h("strong", finding.file, ":", finding.line), ": "], prose(finding.reason)),
        h("p.small.muted", `${finding.severity}, ${finding.code}, on `, serverLinks(nodes, view))),
      h("p.next", h("b", "Next step "), prose(finding.mend)));
  };
  const wanted = findings
    .filter(([finding, nodes]) => matches(view, ...Object.values(finding), ...nodes.map((at) => view.nodes[at].name)))
    .sort(([a], [b]) => order.indexOf(a.severity) - order.indexOf(b.severity));
  return [
    headline("Lint", prose("What `lockstep lint` finds in each server's configuration."), filterBox()),
    missing.length > 0 && empty(["No result from ", serverLinks(missing, view), "."]),
    wanted.length ? h("ul.card", wanted.map(entry)) : missing.length < view.nodes.length && empty("No findings."),
  ];
}

/** @type {Page} */
export function links(data, view) {
  const state = (link) => (link.is_encrypted ? "TLS" : "in the clear");
  const wanted = data.links
    .filter((link) => matches(view, state(link), kindName(link.kind), link.name, ...link.ends))
    .sort((a, b) => a.is_encrypted - b.is_encrypted);
  const [shown, more] = folded(wanted, 100, "links", view);
  const cells = (link) => [
    [icon(link.is_encrypted ? "ok" : "warning"), " ", capital(state(link))],
    objectLink(link),
    [h("bdi", link.ends[0]), " ↔ ", h("bdi", link.ends[1])],
  ];
  const clear = data.summary.clear_links;
  const advice = "To encrypt them, install certificates with `lockstep tls`. A mirror also needs `tls yes;` in its net " +
    "section, and a volume `server.ssl` and `client.ssl`.";
  return [
    headline("Links", [`${clear} of ${count(data.links.length, "link")} in the clear. `, clear > 0 && prose(advice)], filterBox()),
    shown.length ? table(["Encryption", "Object", "Between"], shown.map(cells)) : empty("No links."),
    more,
  ];
}
