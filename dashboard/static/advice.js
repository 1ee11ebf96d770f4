// Shows how to break a lock, and what that does to its waiters.
import { duration, el, ownerCell } from "./dom.js";
import { t } from "./i18n.js";

/**
 * @typedef {import("./dom.js").Owner & {state: string, revoked: boolean, token: number,
 *   remaining_ms: number, break_command: string, break_now_command: string, break_code?: string,
 *   break_now_code?: string}} Holder
 */

/**
 * Says how long a holder keeps the waiters blocked once it is revoked.
 * @type {(holder: Holder) => string}
 */
function waitText({ revoked, remaining_ms }) {
  if (remaining_ms < 0) return t("The lock has no expiry, so revoking does not limit the wait.");
  return t(revoked
    ? "This holder is already revoked. Waiters stay blocked until it releases the lock, or for another %s."
    : "This revokes the holder. Waiters then stay blocked until it releases the lock, or for up to %s.",
  duration(remaining_ms));
}

/**
 * Explains the effect of a holder's command. The servers offer an immediate release for a holder that
 * is already revoked, and for one that cannot be revoked because it has no token.
 * @type {(holder: Holder, option: string) => HTMLElement[]}
 */
function effect(holder, option) {
  if (holder.state === "in-transaction")
    return [el("p.warn", t("An open transaction keeps this lock. Waiters stay blocked until it ends, even after a break."))];
  if (holder.state === "min-hold") return [el("p", t("This ends the minimum hold time at once."))];
  if (holder.token && !holder.revoked) return [el("p", waitText(holder))];
  return [el("p", holder.revoked ? waitText(holder) : ""), el("p.warn", t(
    "%s frees the lock at once. If the holder is still working, it overlaps with the next one, and only fencing protects your data.",
    option))];
}

/**
 * Lists the commands that break a lock, one for each holder. Holders without a token share one.
 * @type {(lock: {holders: Holder[]}, variables: string[]) => HTMLElement[]}
 */
export function breakAdvice({ holders }, variables) {
  /** @type {(kind: string, option: string, advice: string, ...notes: Node[]) => HTMLElement[]} */
  const commands = (kind, option, advice, ...notes) => {
    // Revoking a holder a second time would change nothing.
    const field = holder => holder.revoked ? `break_now_${kind}` : `break_${kind}`;
    const distinct = [...new Map(holders.map(h => [h[field(h)], h]))].filter(([command]) => command);
    const items = distinct.map(([command, holder]) => el("li", distinct.length > 1 ? ownerCell(holder) : "",
      el("div.effect", ...effect(holder, option)), el("code", command)));
    return items.length ? [el(`div.command.break_${kind}`, el("p", t(advice)), ...notes, el("ul", ...items))] : [];
  };
  const setup = variables.includes("PAWL_URL")
    ? "First export %s with the dashboard's values. PAWL_URL is the store's address with its password."
    : "First export %s with the dashboard's values.";
  return [
    ...commands("command", "--now",
      "If a holder is stuck and you cannot stop its process, run this on the dashboard's machine:",
      ...variables.length ? [el("p.setup.warn", t(setup, variables.join(", ")))] : []),
    ...commands("code", "Immediately = true", "To break the lock from your application, call:"),
  ];
}
