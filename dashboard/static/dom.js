// Builds and updates the page's elements.
// Lock names and labels are untrusted. They reach the page only as text nodes, never as HTML.
import { t } from "./i18n.js";

/** @typedef {Node | string | number} Content */
/** @typedef {{owner: string, host: string, pid: number}} Owner A holder or a waiter of the API. */

/** @type {(id: string) => HTMLElement} */
export const $ = id => document.getElementById(id);

/**
 * Creates an element from "tag.class.class".
 * @type {(selector: string, ...children: Content[]) => HTMLElement}
 */
export function el(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const node = document.createElement(tag);
  node.classList.add(...classes);
  node.append(...children);
  return node;
}

/**
 * Updates the content of `parent` to match `children`. Only the nodes that differ are replaced, so
 * that selected text survives a refresh.
 * @type {(parent: Node, ...children: Content[]) => void}
 */
export function patch(parent, ...children) {
  children.forEach((content, i) => {
    const child = content instanceof Node ? content : new Text(content);
    const old = parent.childNodes[i];
    if (!old) parent.append(child);
    else if (old.cloneNode().isEqualNode(child.cloneNode())) patch(old, ...child.childNodes);
    else old.replaceWith(child);
  });
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
}

/**
 * Runs `update`, and keeps the focus on the same link or control, even if its row has moved. If that
 * has disappeared, its section gets the focus.
 * @param {() => void} update
 */
export function keepFocus(update) {
  const focused = document.activeElement, section = focused.closest("section, dl");
  update();
  if (focused.isConnected) return;
  const twin = [...section.querySelectorAll(focused.tagName)].find(node => node.href === focused.href);
  (twin ?? section).focus({ preventScroll: true });
}

/** @type {(ms: number) => string} */
export function duration(ms) {
  const s = Math.floor(ms / 1000), m = Math.floor(s / 60);
  if (ms < 0) return "–";
  if (s < 60) return t("%ss", (ms / 1000).toFixed(1));
  return m < 60 ? t("%sm %ss", m, s % 60) : t("%sh %sm", Math.floor(m / 60), m % 60);
}

/** @type {(kind: string, text?: Content) => HTMLElement} */
export const badge = (kind, text = t(kind)) => el(`span.badge.${kind}`, text);
/** @type {(text: string) => HTMLElement} */
export const empty = text => el("p.empty", t(text));

/**
 * Shows a holder or a waiter. The servers' search matches this text, so change them together.
 * @type {(owner: Owner, others?: number) => HTMLElement}
 */
export function ownerCell({ owner, host, pid }, others = 0) {
  const [, id, label] = owner.match(/^([0-9a-f]{8})[0-9a-f]{24}(?::(.*))?$/) ?? [];
  const cell = el("span.owner", el("bdi", label || id || owner || "–"), " ",
    el("small", host && `${host} · ${pid}`), " ",
    others > 0 ? badge("more", `+${others}`) : "");
  return Object.assign(cell, { title: owner });
}

/**
 * Returns a function that tells how old a reply of the API is by then. It needs no agreement with the
 * server's clock. It reads two clocks, because the wall clock can be set back, and the other one can
 * stop while the computer sleeps.
 * @param {number} ageMs The age that the reply states.
 * @returns {() => number}
 */
export function startAging(ageMs) {
  const wall = Date.now(), monotonic = performance.now();
  return () => ageMs + Math.max(Date.now() - wall, performance.now() - monotonic);
}
