// Shows how to break a lock, and what that does to its waiters.
import { duration, el, ownerCell } from "./dom.js";
import { t } from "./i18n.js";

/**
 * @typedef {import("./dom.js").Owner & {state: string, revoked: boolean, token: number,
 *   long_hold: boolean, remaining_ms: number, break_command: string, break_now_command: string,
 *   break_code?: string, break_now_code?: string}} Holder
 */

/** The states of a holder whose lease nobody renews, and how the page explains them. */
const UNRENEWED = {
  "fixed-lease": "This lease is not renewed automatically. Revoking does not shorten it: waiters stay blocked for another %s.",
  "late": "The holder has stopped renewing. Revoking does not shorten its lease: waiters stay blocked for another %s.",
  "dead": "The holder has exited. Revoking does not shorten its lease: waiters stay blocked for another %s.",
};

/**
 * Says how long a holder keeps the waiters blocked once it is revoked.
 * @type {(holder: Holder) => string}
 */
function waitText({ revoked, state, remaining_ms }) {
  if (remaining_ms < 0) return t("The lock has no expiry, so revoking does not limit the wait.");
  return t(revoked
    ? "This holder is already revoked. Waiters stay blocked until it releases the lock, or for another %s."
    : UNRENEWED[state] ?? "This revokes the holder. Waiters then stay blocked until it releases the lock, or for up to %s.",
  duration(remaining_ms));
}

/**
 * Returns whether to offer an immediate release, for each command of a holder. Revoking a holder twice
 * changes nothing, and one without a token cannot be revoked.
 * @type {(holder: Holder) => boolean[]}
 */
function choices({ revoked, state }) {
  if (revoked) return [true];
  return state in UNRENEWED ? [true, false] : [false];
}

/**
 * Explains the effect of a holder's command.
 * @type {(holder: Holder, now: boolean, option: string) => HTMLElement[]}
 */
function effect(holder, now, option) {
  if (holder.state === "in-transaction")
    return [el("p.warn", t("An open transaction keeps this lock. Waiters stay blocked until it ends, even after a break."))];
  if (holder.state === "min-hold") return [el("p", t("This ends the minimum hold time at once."))];
  if (holder.token && !now)
    return [el("p", holder.state in UNRENEWED ? t("To forbid only further renewals:") : waitText(holder))];
  return [el("p", now ? waitText(holder) : ""), el("p.warn", t(
    "%s frees the lock at once. If the holder is still working, it overlaps with the next one, and only fencing protects your data.",
    option))];
}

/**
 * Lists the commands that break a lock, for each holder. Holders without a token share one.
 * @type {(lock: {holders: Holder[]}, variables: string[]) => HTMLElement[]}
 */
export function breakAdvice({ holders }, variables) {
  /** @type {(kind: string, option: string, advice: string, ...notes: Node[]) => HTMLElement[]} */
  const commands = (kind, option, advice, ...notes) => {
    const distinct = new Map(holders.flatMap(holder =>
      choices(holder).map(now => [holder[now ? `break_now_${kind}` : `break_${kind}`] ?? "", { holder, now }])));
    distinct.delete("");
    const items = [...distinct].map(([command, { holder, now }]) => el(now ? "li.now" : "li",
      holders.length > 1 && holder.token ? ownerCell(holder) : "",
      el("div.effect", ...effect(holder, now, option)), el("code", command)));
    return items.length ? [el(`div.command.break_${kind}`, el("p", t(advice)), ...notes, el("ul", ...items))] : [];
  };
  const setup = variables.includes("PAWL_URL")
    ? "First export %s with the dashboard's values. PAWL_URL is the store's address with its password."
    : "First export %s with the dashboard's values.";
  const longHold = el("p.warn.long-hold", t(
    "This lock has been held for over 3 minutes, and others want it. If the work hangs, break the lock. Set a maximum hold time for this lock, so that hung work ends by itself."));
  return [
    ...holders.some(holder => holder.long_hold) ? [longHold] : [],
    ...commands("command", "--now",
      "If a holder is stuck and you cannot stop its process, run this on the dashboard's machine:",
      ...variables.length ? [el("p.setup.warn", t(setup, variables.join(", ")))] : []),
    ...commands("code", "Immediately = true", "To break the lock from your application, call:"),
  ];
}
