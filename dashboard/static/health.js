// Shows the store checks and their age.
import { $, badge, duration, el, empty, patch, startAging } from "./dom.js";
import { t } from "./i18n.js";

/** @typedef {{severity: string, server: string, format: string, args: string[], fix: string}} Finding */

const SEVERITIES = ["fail", "warn", "info", "ok", "skipped"], TOP_FINDINGS = 4;
/** @type {(() => number) | null} */
let ageMs = null;

/** @type {() => string} */
const ageText = () => ageMs ? t("Checked %s ago", duration(ageMs())) : "";

/**
 * A timer calls this, because a request may never get a reply.
 * @returns {void}
 */
export function showDoctorAge() {
  if (ageMs) patch($("doctor").querySelector(".age"), ageText());
}

/** @param {{findings?: Finding[], age_ms?: number, message?: string}} report */
export function showDoctor({ findings = [], age_ms, message }) {
  ageMs = message ? null : startAging(age_ms);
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
  patch($("doctor"), el("header", el("h2", t("Store health")), el("small.age", ageText()), badge(worst)),
    ...items, message ? empty(message) : details);
}
