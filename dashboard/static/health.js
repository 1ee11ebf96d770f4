// Shows the store checks and their age, and why the store refuses grants.
import { $, badge, duration, el, empty, patch, startAging } from "./dom.js";
import { t } from "./i18n.js";

/** @typedef {{severity: string, server: string, format: string, args: string[], fix: string}} Finding */

const SEVERITIES = ["fail", "warn", "info", "ok", "skipped"], TOP_FINDINGS = 4;
/** @type {{findings: Finding[], ageMs?: () => number}} The last report that has arrived. */
let last = { findings: [] };

/** @type {() => string} */
const ageText = () => last.ageMs ? t("Checked %s ago", duration(last.ageMs())) : "";

/** @type {() => boolean} */
export const hasFailedCheck = () => last.findings.some(f => f.severity === "fail");

/** @type {(finding: Finding, namesServer: boolean) => HTMLElement} */
const findingText = (f, namesServer) => el("div", t(f.format, ...f.args),
  el("small", namesServer ? f.server : ""), el("small", f.fix && t("Fix: %s", t(f.fix))));

/**
 * A timer calls this, because a request may never get a reply.
 * @returns {void}
 */
export function showDoctorAge() {
  if (last.ageMs) patch($("doctor").querySelector(".age"), ageText());
}

/** @param {Finding[]} refusals */
export function showRefusals(refusals) {
  const title = Object.assign(el("h2", t("The store refuses new locks")), { role: "alert" });
  $("refusal").hidden = refusals.length === 0;
  patch($("refusal"), title, ...refusals.map(f => el("div.finding", findingText(f, true))));
}

/**
 * After an error, the old findings stay, so that the page keeps its height and its scroll position.
 * @param {{findings?: Finding[], age_ms?: number, message?: string}} report
 */
export function showDoctor(report) {
  if (report.findings) last = { findings: report.findings, ageMs: startAging(report.age_ms) };
  const { findings } = last, { message } = report;
  // The API's `worst` ranks "skipped" above "ok", but a healthy store can have skipped checks.
  const worst = SEVERITIES.find(level => !message && findings.some(f => f.severity === level)) ?? "skipped";
  const manyServers = new Set(findings.map(f => f.server).filter(Boolean)).size > 1;
  const items = SEVERITIES.flatMap(severity => findings.filter(f => f.severity === severity))
    .map(f => el("div.finding", badge(f.severity), findingText(f, manyServers)));
  const problems = findings.filter(f => ["fail", "warn"].includes(f.severity)).length;
  const rest = items.splice(Math.max(problems, TOP_FINDINGS));
  const details = el("details", el("summary", t("Other checks (%s)", rest.length)), ...rest);
  details.open = $("doctor").querySelector("details")?.open;
  details.hidden = rest.length === 0;
  $("doctor").classList.toggle("stale", Boolean(message));
  patch($("health"), problems && !message ? badge(worst, `${t("Store health")}: ${t(worst)}`) : "");
  patch($("doctor"), el("header", el("h2", t("Store health")), el("small.age", ageText()), badge(worst)),
    ...items, details, message ? empty(message) : "");
}
