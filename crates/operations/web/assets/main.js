// Follows the address bar, fetches the page's data, and handles keys and buttons.

import { detail } from "./detail.js";
import { h, update } from "./dom.js";
import { capital, time } from "./format.js";
import { events, links, lint, loss, overview } from "./pages.js";
import { href, icon } from "./parts.js";

const PAGES = { overview, events, loss, lint, links, detail };
const TABS = Object.entries({ overview: "Overview", events: "Events", loss: "What if", lint: "Lint", links: "Links" });
/** The server answers every second, so after this long the page is out of date. */
const LATE_MS = 1900;
const TIMEOUT_MS = 10000;
const RETRY_MS = 1000;

const find = (/** @type {string} */ selector) => document.querySelector(selector);
const main = find("main");

/** @type {import("./parts.js").View} */
const view = { id: "", nodes: [], filter: "", expanded: new Set() };
let page = "";
/** @type {?Record<string, any>} */
let data = null;
let receivedAt = 0;
let isPaused = false;
let following = new AbortController();

/** Unlike a cookie, the token does not reach other ports of this host. */
function credentials() {
  return localStorage.token ? { Authorization: `Bearer ${localStorage.token}` } : {};
}

function render() {
  if (!data) return;
  view.nodes = data.summary.nodes;
  const tallies = { lint: data.summary.findings, links: data.summary.clear_links };
  update(find("nav"), TABS.map(([name, title]) =>
    h("a", { href: href("", name), "aria-current": name === page && "page" },
      title, tallies[name] > 0 && [" ", h("span.tag.warning", tallies[name])])));
  update(main, PAGES[page](data, view));
}

/** @param {import("./parts.js").Severity} severity @param {string} word @param {string} [notice] */
function announce(severity, word, notice = "") {
  update(find("#health"), [icon(severity), " ", word]);
  update(find("#notice"), notice);
  find("#notice").hidden = !notice;
  if (!isPaused) main.classList.toggle("stale", Boolean(notice));
  document.title = `${word} · Lockstep`;
}

function announceSilence() {
  const name = view.nodes.find((node) => node.is_local)?.name ?? location.host;
  const age = main.hasChildNodes() && receivedAt ? ` This is the state at ${time(receivedAt)}.` : "";
  announce("unknown", "No contact", `The console on ${name} does not answer.${age} Trying again.`);
}

/** @param {Response} response @returns {Promise<boolean>} whether there is new data */
async function receive(response) {
  const needsPassword = response.status === 401;
  find("form").hidden = !needsPassword;
  find("#leave").hidden = !response.ok || !localStorage.token;
  if (needsPassword) {
    following.abort();
    data = null;
    [main, find("nav")].forEach((part) => part.replaceChildren());
    announce("unknown", "Signed out");
    find("#password").focus();
  } else if (response.ok) {
    data = await response.json();
    receivedAt = Date.now();
    const { severity } = data.summary;
    if (severity === "ok" || severity === "info") announce("ok", "Healthy");
    else announce(severity, capital(severity));
    render();
  } else {
    announce("unknown", "Refused", await response.text());
  }
  return response.ok;
}

/** Ends the previous loop of requests, and starts one for the current page. */
async function follow() {
  following.abort();
  const { signal } = (following = new AbortController());
  update(find("#pause"), isPaused ? "Resume" : "Pause");
  if (isPaused) return announce("unknown", "Paused", `Paused. This is the state at ${time(receivedAt)}.`);
  while (!signal.aborted) {
    const late = setTimeout(announceSilence, LATE_MS);
    // A hidden tab only keeps its title current, and leaves the browser's few connections to the others.
    const query = new URLSearchParams({ id: view.id, after: document.hidden ? "" : data?.revision ?? "" });
    const options = { headers: credentials(), signal: AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]) };
    const isNew = await fetch(`api/${page}?${query}`, options).then(receive).catch((error) => {
      if (signal.aborted) return;
      console.error(error);
      announceSilence();
    });
    clearTimeout(late);
    if (!isNew || document.hidden) await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

function navigate() {
  const route = new URLSearchParams(location.hash.slice(1));
  const previous = page;
  page = Object.hasOwn(PAGES, route.get("page")) ? route.get("page") : "overview";
  Object.assign(view, { id: route.get("id") ?? "", filter: "", expanded: new Set() });
  data = null;
  isPaused = false;
  // Choosing another server to lose leaves the focus among the servers.
  if (previous && !(previous === "loss" && page === "loss")) {
    main.replaceChildren();
    main.focus({ preventScroll: true });
    scrollTo(0, 0);
  }
  follow();
}

/** @type {Record<string, (button?: HTMLElement) => unknown>} */
const ACTIONS = {
  skip: () => main.focus(),
  fold({ dataset: { key } }) {
    if (!view.expanded.delete(key)) view.expanded.add(key);
    render();
  },
  pause() {
    isPaused = !isPaused && data !== null;
    follow();
  },
  theme() {
    // The choice is kept only while it differs from the system's.
    localStorage.theme = localStorage.theme ? "" : matchMedia("(prefers-color-scheme: dark)").matches ? "light" : "dark";
    document.documentElement.style.colorScheme = localStorage.theme;
  },
  leave() {
    fetch("session", { method: "DELETE", headers: credentials() }).finally(navigate);
    localStorage.removeItem("token");
  },
};

addEventListener("click", ({ target }) => {
  const button = target.closest("[data-action]");
  if (button) ACTIONS[button.dataset.action](button);
});

addEventListener("keydown", (event) => {
  if (event.key === "Escape" && event.target.id === "filter") {
    view.filter = event.target.value = "";
    main.focus({ preventScroll: true });
    render();
  }
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches("input")) return;
  const tab = TABS[Number(event.key) - 1];
  if (tab) location.hash = href("", tab[0]);
  else if (event.key === "/") find("#filter")?.focus();
  else if (event.key === "p") ACTIONS.pause();
  else if (event.key === "t") ACTIONS.theme();
  else return;
  event.preventDefault();
});

main.addEventListener("input", ({ target }) => {
  view.filter = target.value;
  render();
});

addEventListener("submit", async (event) => {
  event.preventDefault();
  const response = await fetch("session", { method: "POST", body: find("#password").value }).catch(() => null);
  const text = (await response?.text()) ?? "The console does not answer.";
  find("#password").value = "";
  find("output").value = response?.ok ? "" : text;
  if (response?.ok) {
    localStorage.token = text;
    navigate();
  }
});

addEventListener("hashchange", navigate);
addEventListener("resize", render);
document.addEventListener("visibilitychange", follow);
document.documentElement.style.colorScheme = localStorage.theme ?? "";
navigate();
