// The dashboard page: polls the JSON API and shows the locks and the store's health.
// Lock names and labels are untrusted. They reach the page only as text nodes, never as HTML.
import { chinese, t } from "./i18n.js";

const PAGE_SIZE = 25, POLL_MS = 1000, TIMEOUT_MS = 60000, TOP_FINDINGS = 4;
const SEVERITIES = ["fail", "warn", "info", "ok", "skipped"];
const $ = id => document.getElementById(id);
let offset = 0;

/** Creates an element from "tag.class.class". */
function el(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const node = document.createElement(tag);
  node.classList.add(...classes);
  node.append(...children);
  return node;
}

/**
 * Updates the content of `parent` to match `children`. Only the nodes that differ are replaced, so
 * that focus and selected text survive a refresh.
 */
function patch(parent, ...children) {
  children.forEach((content, i) => {
    const child = content instanceof Node ? content : new Text(content);
    const old = parent.childNodes[i];
    if (!old) parent.append(child);
    else if (old.cloneNode().isEqualNode(child.cloneNode())) patch(old, ...child.childNodes);
    else old.replaceWith(child);
  });
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
}

function duration(ms) {
  const s = Math.floor(ms / 1000), m = Math.floor(s / 60);
  if (ms < 0) return "–";
  if (s < 60) return `${(ms / 1000).toFixed(1)}s`;
  return m < 60 ? `${m}m ${s % 60}s` : `${Math.floor(m / 60)}h ${m % 60}m`;
}

const badge = (kind, text = t(kind)) => el(`span.badge.${kind}`, text);
const empty = text => el("p.empty", t(text));
const link = (text, query) =>
  Object.assign(el("a", text), { href: `#${new URLSearchParams(query)}` });
const selectedName = () => new URLSearchParams(location.hash.slice(1)).get("lock");

function table(headings, rows) {
  return el("table", el("thead", el("tr", ...headings.map(text => el("th", t(text))))),
    el("tbody", ...rows.map(cells => el("tr", ...cells.map(cell => el("td", cell))))));
}

function ownerCell({ owner, host, pid }, others = 0) {
  const [, id, label] = owner.match(/^([0-9a-f]{8})[0-9a-f]{24}(?::(.*))?$/) ?? [];
  const cell = el("span.owner", el("bdi", label || id || owner || "–"), " ",
    el("small", host && `${host} · ${pid}`), " ",
    others > 0 ? badge("more", `+${others}`) : "");
  return Object.assign(cell, { title: owner });
}

function leaseCell({ remaining_ms, lease_ms, state }) {
  if (remaining_ms < 0) return "∞";
  const bar = lease_ms > 0 &&
    Object.assign(el(`progress.${state}`), { value: remaining_ms / lease_ms });
  return el("span.lease", bar || "", duration(remaining_ms));
}

function modeBadge({ mode, n_holders, limit }) {
  return badge(mode, t(mode) + (mode === "semaphore" ? ` ${n_holders}/${limit}` : ""));
}

const worstHolder = lock => lock.holders.find(h => h.state === lock.state) ?? lock.holders[0];

function lockRow(lock) {
  const holder = worstHolder(lock);
  return [
    el(lock.name === selectedName() ? "code.selected" : "code", link(lock.name, { lock: lock.name })),
    badge(lock.state), modeBadge(lock), ownerCell(holder, lock.n_holders - 1), holder.count,
    duration(holder.held_ms), leaseCell(holder),
    lock.n_waiters ? badge("warn", lock.n_waiters) : el("small", "–"),
  ];
}

function showList({ totals, locks, matched, truncated, may_miss_shards, n_unreadable, age_ms }) {
  patch($("status"), badge("ok", t("Updated %s ago", duration(age_ms))));
  patch($("totals"), ...Object.entries({
    "Locks": totals.locks, "Holders": totals.holders, "Queued in store": totals.waiters,
    "Longest hold": totals.longest_hold_ms
      ? link(duration(totals.longest_hold_ms), { lock: totals.longest_hold_name }) : duration(-1),
    "Longest wait": duration(totals.longest_wait_ms || -1),
  }).map(([name, value]) => el("div", el("dt", t(name)),
    el("dd", typeof value === "number" ? value.toLocaleString() : value))));
  const headings =
    ["Name", "State", "Mode", "Holder", "Holds", "Age", "Remaining lease", "Queued in store"];
  patch($("locks"), matched ? table(headings, locks.map(lockRow))
    : empty(totals.locks || truncated || n_unreadable ? "No locks match."
      : "No locks are held right now."));
  $("range").textContent =
    matched ? t("%s–%s of %s", offset + 1, offset + locks.length, matched) : "";
  $("previous").disabled = offset === 0;
  $("next").disabled = offset + PAGE_SIZE >= matched;
  $("truncated").hidden = !truncated;
  $("truncated").textContent = t(may_miss_shards
    ? "The list may be incomplete: the shards behind the proxy cannot all be scanned."
    : "The list is incomplete: the scan stopped at its limit of keys.");
  $("unreadable").hidden = !n_unreadable;
}

function showDetail(name, lock) {
  const header = el("header", el("h2", el("code", name)), link(t("Close"), { lock: "" }));
  if (!lock) return patch($("detail"), header, empty("The last scan did not find this lock."));
  const omitted = n => n > 0 ? [el("p", t("%s more are not shown.", n))] : [];
  const holders = lock.holders.map(h => [ownerCell(h), badge(h.state), h.count,
    duration(h.held_ms), el("code.token", h.token || "–"), leaseCell(h)]);
  const waiters = lock.waiters.map((w, i) =>
    [el("span", badge("more", i + 1), " ", ownerCell(w)), badge(w.mode), duration(w.waiting_ms)]);
  const command = worstHolder(lock).break_command;
  const advice = el("p.command",
    el("small", t("If the holder is stuck and you cannot stop its process, run:")), el("code", command));
  patch($("detail"), header,
    table(["Holders", "State", "Holds", "Age", "Fencing token", "Remaining lease"], holders),
    ...omitted(lock.n_holders - holders.length),
    ...(command ? [advice] : []),
    lock.n_waiters ? table(["Wait queue", "Mode", "Waiting"], waiters) : empty("Nobody is waiting."),
    ...omitted(lock.n_waiters - waiters.length));
}

function showDoctor({ findings = [], message }) {
  // The API's `worst` ranks "skipped" above "ok", but a healthy store can have skipped checks.
  const worst = SEVERITIES.find(level => findings.some(f => f.severity === level)) ?? "skipped";
  const manyServers = new Set(findings.map(f => f.server).filter(Boolean)).size > 1;
  const items = SEVERITIES.flatMap(severity => findings.filter(f => f.severity === severity))
    .map(f => el("div.finding", badge(f.severity), el("div", t(f.format, ...f.args),
      el("small", manyServers ? f.server : ""), el("small", f.fix && t("Fix: %s", t(f.fix))))));
  const problems = findings.filter(f => ["fail", "warn"].includes(f.severity)).length;
  const rest = items.splice(Math.max(problems, TOP_FINDINGS));
  const details = el("details", el("summary", t("Other checks (%s)", rest.length)), ...rest);
  details.open = $("doctor").querySelector("details")?.open;
  details.hidden = rest.length === 0;
  patch($("health"), problems ? badge(worst, `${t("Store health")}: ${t(worst)}`) : "");
  patch($("doctor"), el("header", el("h2", t("Store health")), badge(worst)), ...items,
    message ? empty(message) : details);
}

function showDenial(detail, store) {
  patch($("status"), badge("warn", t("No permission")));
  patch($("problem"), el("h2", t("The dashboard may not list the locks")), el("code", detail),
    el("p", t(/^(postgres|etcd|zookeeper|file)/.test(store)
      ? "Give the dashboard's user this permission in the store."
      : "Give the dashboard's user the ACL rule that pawl acl --operator prints.")));
}

function showProblem({ status, code, message, detail = "", store }) {
  if (code === "PAWL_ENOPERM") return showDenial(detail, store);
  patch($("status"), [401, 403].includes(status) ? "" : badge("fail", t("Offline")));
  if (status === 401) return patch($("problem"), el("h2", t("The token is wrong")));
  if (status === 403) return patch($("problem"), el("h2", t("Access is denied")), el("p", t(message)));
  patch($("problem"),
    el("h2", t(status === 503 ? "Cannot read the store" : "Cannot reach the dashboard")),
    el("p", t(message)), el("code", detail),
    el("p", t("Locks may still be held. Retrying automatically.")));
}

/**
 * Navigates to the sign-in page of the application that hosts the dashboard. The returned promise
 * never settles, so that no further poll interrupts the navigation.
 */
function signIn() {
  location.replace("api/sign-in");
  return new Promise(() => {});
}

/** Calls the API and returns its JSON. On any failure, returns an object with a `message`. */
async function get(path, query) {
  try {
    const response = await fetch(`api/${path}?${new URLSearchParams(query)}`, {
      headers: sessionStorage.token ? { Authorization: `Bearer ${sessionStorage.token}` } : {},
      signal: AbortSignal.timeout(TIMEOUT_MS),
      redirect: "manual",
    });
    // A hosting application with cookie authentication redirects to its sign-in page. fetch()
    // cannot show that page, so the browser must navigate there.
    if (response.type === "opaqueredirect") return signIn();
    // The reply may not be JSON: an application that hosts the dashboard can send its own error
    // page, as when a session has expired.
    const reply = await response.json().catch(() => ({}));
    if ([401, 403].includes(response.status))
      return { status: response.status, message: reply.message || "This user may not see the locks." };
    return reply.message || reply.locks || reply.findings ? reply
      : { message: t("Unexpected reply (HTTP %s). Reload the page.", response.status) };
  } catch (error) {
    return { message: String(error) };
  }
}

let latestRefresh = 0;

async function refresh() {
  const id = ++latestRefresh, name = selectedName();
  const query = { q: $("search").value.trim(), contended: Number($("contended").checked) };
  const [list, detail] = await Promise.all([
    get("locks", { ...query, offset, limit: PAGE_SIZE }), name && get("locks", { name })]);
  if (id !== latestRefresh) return;
  $("store").textContent = list.store ?? "";
  $("login").hidden = ![401, 403].includes(list.status);
  $("problem").hidden = !list.message || (list.status === 401 && !sessionStorage.token);
  $("main").hidden = Boolean(list.message);
  if (list.message) return showProblem(list);
  if (offset > 0 && offset >= list.matched) return goTo(list.matched - PAGE_SIZE);
  showList(list);
  $("detail").hidden = !detail?.locks;
  if (detail?.locks) showDetail(name, detail.locks[0]);
}

function goTo(newOffset) {
  offset = Math.max(0, newOffset);
  return refresh();
}

async function poll(update) {
  try {
    if (!document.hidden) await update();
  } finally {
    setTimeout(poll, POLL_MS, update);
  }
}

document.documentElement.lang = chinese ? "zh-CN" : "en";
document.title = `pawl · ${t("Lock dashboard")}`;
for (const node of document.querySelectorAll("[data-t]")) node.textContent = t(node.textContent);
$("language").textContent = chinese ? "English" : "中文";
$("language").href = chinese ? "?lang=en" : "?lang=zh";
$("search").placeholder = $("search").ariaLabel = t("Search by name, holder or host");
$("search").oninput = $("contended").onchange = () => goTo(0);
$("previous").onclick = () => goTo(offset - PAGE_SIZE);
$("next").onclick = () => goTo(offset + PAGE_SIZE);
$("login").onsubmit = event => {
  event.preventDefault();
  sessionStorage.token = $("token").value.trim().replace(/^Bearer /, "");
  refresh();
};
window.onhashchange = () => refresh().then(() => $("detail").scrollIntoView({ block: "nearest" }));
poll(refresh);
poll(async () => showDoctor(await get("doctor")));
