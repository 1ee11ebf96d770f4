// The dashboard page: polls the JSON API and shows the locks and the store's health.
import { breakAdvice } from "./advice.js";
import { $, badge, duration, el, empty, keepFocus, ownerCell, patch, startAging } from "./dom.js";
import { hasFailedCheck, showDoctor, showDoctorAge, showRefusals } from "./health.js";
import { chinese, t } from "./i18n.js";

const PAGE_SIZE = 25, POLL_MS = 1000;
// The list is stale when its scan is older than STALE_MS. A request outlasts the store's own
// timeouts, so that the reply can name the cause.
const STALE_MS = 5000, TIMEOUT_MS = { locks: 15000, doctor: 60000 };
const NO_FOLDER = "The lock folder does not exist";
let offset = 0;
let shown = null; // the reply that the list shows, with a function for its age
let visibleSince = -Infinity; // a hidden tab sends no requests, so it cannot miss a reply
let shownName = null; // the lock whose details are open

const link = (text, query) =>
  Object.assign(el("a", text), { href: `#${new URLSearchParams(query)}` });
const selectedName = () => new URLSearchParams(location.hash.slice(1)).get("lock");

/**
 * Shows a name from the API, where a backslash is doubled and an unprintable byte is escaped. Escapes
 * and easily missed spaces are marked, so that they differ from the same text in another name.
 */
function lockName(escaped) {
  const parts = escaped.split(/(\\\\|(?:\\x[0-9a-f]{2}|\\[nt])+|^ +| +$| {2,})/);
  return el("bdi", ...parts.map((part, i) => i % 2 === 0 ? part : part === "\\\\" ? "\\" : el("mark", part)));
}

/** Shows the letters and punctuation of any script in an address as text, instead of as %XX. */
const readableUrl = url => url.replace(/%[c-f][0-9a-f](?:%[89ab][0-9a-f])+/gi, encoded => {
  const text = new URLSearchParams(`text=${encoded}`).get("text");
  return /^(?!\p{DI})[\p{L}\p{M}\p{N}\p{P}]$/u.test(text) ? text : encoded;
});

function table(headings, rows) {
  return el("table", el("thead", el("tr", ...headings.map(text => el("th", t(text))))),
    el("tbody", ...rows.map(cells => el("tr", ...cells.map(cell => el("td", cell))))));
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

/** A long hold renews on time, so it is healthy for the store. Its work may still hang. */
const stateBadge = (state, isLongHold) => isLongHold && state === "healthy" ? badge("warn", t("long hold")) : badge(state);

const worstHolder = lock => lock.holders.find(h => h.state === lock.state) ?? lock.holders[0];

function lockRow(lock) {
  const holder = worstHolder(lock);
  return [
    el(lock.name === selectedName() ? "code.name.selected" : "code.name", link(lockName(lock.name), { lock: lock.name })),
    stateBadge(lock.state, lock.holders.some(h => h.long_hold)),
    modeBadge(lock), ownerCell(holder, lock.n_holders - 1), holder.count,
    duration(holder.held_ms), leaseCell(holder),
    lock.n_waiters ? badge("warn", lock.n_waiters) : el("small", "–"),
  ];
}

/** Returns whether the list may be empty although locks are held, as with a wrong prefix. */
const isInDoubt = ({ totals, traces, pattern, truncated, n_unreadable }) =>
  totals.locks === 0 && (traces !== "found" || pattern !== "*" || truncated || n_unreadable > 0);

const isStale = list => list.has_failed || list.ageMs() > STALE_MS;

/**
 * Shows the age of the list. A timer calls this too, because a request may never get a reply. An old
 * list is no fault while replies arrive: the dashboard then pauses between the scans of a large store.
 */
function showAge() {
  if (!shown) return;
  const silence = shown.ageMs() - shown.age_ms, age = duration(shown.ageMs());
  // The next scan of such a store can delay a reply, so only a failed request is a fault there.
  const isSilent = shown.has_failed || (silence > STALE_MS && shown.age_ms <= STALE_MS);
  $("main").classList.toggle("stale", isStale(shown));
  $("stale").hidden = !isSilent || !$("problem").hidden || document.hidden || performance.now() - visibleSince <= STALE_MS;
  patch($("status"), isSilent ? badge("fail", t("Stale: updated %s ago", age))
    : shown.refusals.length ? badge("fail", t("New locks are refused"))
    : hasFailedCheck() ? badge("fail", t(isStale(shown) ? "A store check fails. Stale: updated %s ago"
      : "A store check fails. Updated %s ago", age))
    : isStale(shown) ? badge("warn", t("Stale: updated %s ago, next scan in %s", age,
      duration(Math.max(0, shown.next_scan_ms - silence))))
    : isInDoubt(shown) ? badge("warn", t("No locks found %s ago", age))
    : badge("ok", t("Updated %s ago", age)));
  if (shown.totals.locks === 0) patch($("locks"), emptyScan(shown));
}

const settingValue = value => value ? el("code", value) : t("(none)");

/** Describes a scan that has found no lock. */
function emptyScan(list) {
  const { store, prefix, pattern, traces } = list;
  const where = Object.entries({ "Store": readableUrl(store), "Prefix": prefix, "Pattern": pattern })
    .map(([name, value]) => el("li", t(name), " ", settingValue(value)));
  return el("div.empty",
    el("h2", t(isInDoubt(list) ? "No locks were found here."
      : isStale(list) ? "No locks were held at the last scan." : "No locks are held right now.")),
    el("ul", ...where),
    el(traces === "none" ? "p.warn" : "p", t({
      found: "pawl has used this store with this prefix before.",
      none: "pawl has left nothing in this store under this prefix. Check the address and the prefix.",
      unknown: "The store cannot tell whether pawl has used it with this prefix.",
    }[traces])),
    pattern === "*" ? "" : el("p.warn", t("Locks that do not match the pattern are not shown.")));
}

function showList(list) {
  const { totals, locks, matched, truncated, may_miss_shards, n_unreadable } = list;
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
    : !totals.locks ? emptyScan(list)
    : empty(truncated ? "No scanned lock matches. To look up any lock, run pawl show with its name." : "No locks match."));
  $("range").textContent =
    matched ? t("%s–%s of %s", offset + 1, offset + locks.length, matched) : "";
  // A button that is really disabled would lose the focus.
  $("previous").ariaDisabled = offset === 0;
  $("next").ariaDisabled = offset + PAGE_SIZE >= matched;
  $("truncated").hidden = !truncated;
  $("truncated").textContent = t(may_miss_shards
    ? "The list may be incomplete: the shards behind the proxy cannot all be scanned."
    : "The list is incomplete: the scan stopped at its limit of keys.");
  $("unreadable").hidden = !n_unreadable;
}

function showDetail(name, { locks: [lock], break_variables }) {
  const title = Object.assign(el("h2", el("code", lockName(name))), { id: "title" });
  const header = el("header", title, link(t("Close"), { lock: "" }));
  if (!lock) return patch($("detail"), header, empty("The last scan did not find this lock."));
  const omitted = n => n > 0 ? [el("p", t("%s more are not shown.", n))] : [];
  const holders = lock.holders.map(h => [ownerCell(h), stateBadge(h.state, h.long_hold), h.count,
    duration(h.held_ms), el("code.token", h.token || "–"), leaseCell(h)]);
  const waiters = lock.waiters.map((w, i) =>
    [el("span", badge("more", i + 1), " ", ownerCell(w)), badge(w.mode), duration(w.waiting_ms)]);
  patch($("detail"), header,
    table(["Holders", "State", "Holds", "Age", "Fencing token", "Remaining lease"], holders),
    ...omitted(lock.n_holders - holders.length),
    ...breakAdvice(lock, break_variables),
    lock.n_waiters ? table(["Wait queue", "Mode", "Waiting"], waiters) : empty("Nobody is waiting."),
    ...omitted(lock.n_waiters - waiters.length));
}

/** The library's details exist only in English. */
const errorDetail = text => Object.assign(el("code", text), { lang: "en" });

function showDenial(detail, store) {
  patch($("status"), badge("warn", t("No permission")));
  patch($("problem"), el("h2", t("The dashboard may not list the locks")), errorDetail(detail),
    el("p", t(/^(postgres|etcd|zookeeper|file)/.test(store)
      ? "Give the dashboard's user this permission in the store."
      : "Give the dashboard's user the ACL rule that pawl acl --operator prints.")));
}

function showProblem({ status, code, message, detail = "", store }) {
  if (code === "PAWL_ENOPERM") return showDenial(detail, store);
  patch($("status"), [401, 403].includes(status) ? "" : badge("fail", t("Offline")));
  if (status === 401) return patch($("problem"), el("h2", t("The token is wrong")));
  if (status === 403) return patch($("problem"), el("h2", t("Access is denied")), el("p", t(message)));
  if (message === NO_FOLDER)
    return patch($("problem"), el("h2", t(message)), el("code", readableUrl(store)),
      el("p", t("Check the address. If it is right, the first lock will create the folder.")));
  patch($("problem"),
    el("h2", t(status === 503 ? "Cannot read the store" : "Cannot reach the dashboard")),
    el("p", t(message)), errorDetail(detail),
    el("p", t(shown ? "This list is out of date, because the dashboard or the store does not reply. Retrying automatically."
      : "Locks may still be held. Retrying automatically.")));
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
      signal: AbortSignal.timeout(TIMEOUT_MS[path]),
      redirect: "manual",
    });
    // A hosting application with cookie authentication redirects to its sign-in page. fetch()
    // cannot show that page, so the browser must navigate there.
    if (response.type === "opaqueredirect") return signIn();
    // The reply may not be JSON: an application that hosts the dashboard can send its own error
    // page, as when a session has expired.
    const reply = await response.json().catch(error => error instanceof SyntaxError ? {} : Promise.reject(error));
    if ([401, 403].includes(response.status))
      return { status: response.status, message: reply.message || "This user may not see the locks." };
    return reply.message || reply.locks || reply.findings ? reply
      : { message: t("Unexpected reply (HTTP %s). Reload the page.", response.status) };
  } catch (error) {
    return { message: error.name === "TimeoutError" ? "The request has timed out." : "The connection has failed." };
  }
}

/** Shows the details of the selected lock. Moves the focus when they open or close. */
function selectLock(name, detail) {
  const previous = shownName, hadFocus = $("detail").contains(document.activeElement);
  if (detail?.locks) keepFocus(() => showDetail(name, detail));
  else if (name === previous) return; // keep the old details if only the request has failed
  shownName = detail?.locks ? name : null;
  $("detail").hidden = !shownName;
  if (shownName && shownName !== previous) revealDetail();
  if (!shownName && hadFocus) {
    const row = [...$("locks").querySelectorAll("a")].find(a => a.href === link("", { lock: previous }).href);
    (row ?? $("list")).focus();
  }
}

function revealDetail() {
  $("detail").focus({ preventScroll: true });
  $("detail").scrollIntoView({ block: $("detail").offsetHeight > innerHeight ? "start" : "nearest" });
}

let latestRefresh = 0;

async function refresh() {
  const id = ++latestRefresh, name = selectedName();
  const query = { q: $("search").value, contended: Number($("contended").checked) };
  const [list, detail] = await Promise.all([
    get("locks", { ...query, offset, limit: PAGE_SIZE }).then(reply => ({ ...reply, ageMs: startAging(reply.age_ms) })),
    name && get("locks", { name })]);
  if (id !== latestRefresh) return;
  $("loading").hidden = true;
  // In an outage, the old list is the best that is known. It also keeps the scroll position and the focus.
  const isOutage = !list.status || (list.status === 503 && list.code !== "PAWL_ENOPERM" && list.message !== NO_FOLDER);
  if (!list.message) shown = list;
  else if (shown && isOutage) shown.has_failed = true;
  else shown = null;
  if (list.store || !shown) {
    $("store").textContent = readableUrl(list.store ?? "");
    patch($("prefix"), ...list.store ? [t("Prefix"), " ", settingValue(list.prefix)] : []);
  }
  $("login").hidden = ![401, 403].includes(list.status);
  $("problem").hidden = !list.message || (shown && !list.status) || (list.status === 401 && !sessionStorage.token);
  $("main").hidden = !shown;
  $("stale").hidden ||= !shown;
  showRefusals(list.refusals ?? []);
  if (list.message) {
    showProblem(list);
    if (shown) selectLock(name, detail);
    return showAge();
  }
  if (offset > 0 && offset >= list.matched) return goTo(list.matched - PAGE_SIZE);
  keepFocus(() => showList(list));
  showAge();
  selectLock(name, detail);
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

/** Keeps the filters in the page's address, so that a reload or the other language has them too. */
function updateAddress() {
  const url = new URL(location.href);
  for (const [name, value] of [["q", $("search").value], ["contended", $("contended").checked && "1"]])
    if (value) url.searchParams.set(name, value);
    else url.searchParams.delete(name);
  history.replaceState(null, "", url);
  url.searchParams.set("lang", chinese ? "en" : "zh");
  $("language").href = url;
}

document.documentElement.lang = chinese ? "zh-CN" : "en";
document.title = `pawl · ${t("Lock dashboard")}`;
for (const node of document.querySelectorAll("[data-t]")) node.textContent = t(node.textContent);
$("language").textContent = chinese ? "English" : "中文";
$("language").lang = chinese ? "en" : "zh-CN";
$("search").placeholder = $("search").ariaLabel = t("Search by name, label, host or process id");
$("search").value = new URLSearchParams(location.search).get("q") ?? "";
$("contended").checked = new URLSearchParams(location.search).has("contended");
$("search").oninput = $("contended").onchange = () => {
  goTo(0);
  updateAddress();
};
$("previous").onclick = () => goTo(offset - PAGE_SIZE);
$("next").onclick = () => $("next").ariaDisabled === "true" || goTo(offset + PAGE_SIZE);
$("login").onsubmit = event => {
  event.preventDefault();
  sessionStorage.token = $("token").value.trim().replace(/^Bearer /, "");
  refresh();
};
// A link to the lock that is already open does not change the address.
$("main").onclick = event => {
  if (event.target.closest("a")?.href === location.href) requestAnimationFrame(revealDetail);
};
window.onhashchange = () => {
  updateAddress();
  refresh();
};
document.onvisibilitychange = () => {
  visibleSince = performance.now();
  showAge();
  if (!document.hidden) refresh();
};
updateAddress();
setInterval(showAge, POLL_MS / 4);
setInterval(showDoctorAge, POLL_MS / 4);
poll(refresh);
poll(async () => {
  const report = await get("doctor");
  keepFocus(() => showDoctor(report));
});
