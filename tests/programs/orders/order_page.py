"""Operates the order service's page in a browser, and reads what it shows."""

import base64
import importlib
from pathlib import Path
from typing import Any, NamedTuple

from cases import HANG_TIMEOUT_S, await_true

READ_CARD = """
const card = document.getElementById(arguments[0]);
const all = selector => [...card.querySelectorAll(selector)].filter(node => node.offsetParent);
const pair = item => [item.querySelector("span").innerText, +item.querySelector("b").innerText];
return [
  card.className,
  card.querySelector(".verdict").innerText,
  all("dd").map(node => node.innerText),
  Object.fromEntries(all(".replies li").map(pair)),
  Object.fromEntries(all(".track").map(track =>
    [track.previousSibling.innerText, track.querySelectorAll(".bar").length])),
  all("progress").length > 0,
];
"""

ALL_TEXT = """
const labels = [...document.querySelectorAll("[title], [role=img]:not([hidden])")];
return [document.title, document.body.innerText, ...labels.map(n => n.title || n.ariaLabel)].join();
"""

# A request times out only when expireTimers() is called, so a slow machine cannot cause that.
MANUAL_TIMERS = """
const timers = new Set(), set = setTimeout, clear = clearTimeout;
window.setTimeout = (action, ms) => ms < 10000 ? set(action, ms) : timers.add(action) && action;
window.clearTimeout = timer => timers.delete(timer) || clear(timer);
window.expireTimers = () => timers.forEach(action => action());
"""

RED_FIGURES = """
const probe = document.body.appendChild(document.createElement("i"));
probe.style.color = "var(--red)";
const red = getComputedStyle(probe).color;
probe.remove();
return [...document.querySelectorAll(`#${arguments[0]} dd`)]
  .filter(node => getComputedStyle(node).color === red).map(node => node.dataset.figure);
"""

IS_IN_VIEW = """
const box = document.querySelector(arguments[0]).getBoundingClientRect();
return box.top >= 0 && box.bottom <= innerHeight;
"""

OVERLAP = """
const [a, b] = [...arguments].map(name => document.querySelector(name).getBoundingClientRect());
return a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom;
"""

# Each redraw of a card replaces its verdict once.
COUNT_REDRAWS = """
window.redraws = 0;
new MutationObserver(changes => redraws += changes.length)
  .observe(document.querySelector(`#${arguments[0]} .verdict`), {childList: true});
"""

# Chinese prose may wrap between any two characters. A Chinese label may wrap only at punctuation.
BROKEN_WORDS = """
const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT), broken = [];
for (let text; text = texts.nextNode();) {
  const isProse = text.parentElement.closest("p, footer");
  for (const word of text.data.matchAll(isProse ? /[\\w-]+/g : /[\\p{L}\\d_.-]+/gu)) {
    const range = new Range();
    range.setStart(text, word.index);
    range.setEnd(text, word.index + word[0].length);
    if (new Set([...range.getClientRects()].map(box => box.top)).size > 1) broken.push(word[0]);
  }
}
return broken;
"""

# Delays all orders but the first in the browser, until sendHeld() is called.
HOLD_REQUESTS = """
const send = fetch, released = new Promise(resolve => window.sendHeld = resolve);
let orders = 0;
window.fetch = async (path, options) => {
  if (path.includes("workMs") && ++orders > 1) await released;
  return send(path, options);
};
"""

# Returns the visible texts whose contrast is below the 4.5 of WCAG AA.
LOW_CONTRAST = """
const channels = color => color.match(/[\\d.]+/g).map(Number);
const linear = c => c <= 0.04045 ? c / 12.92 : ((c + 0.055) / 1.055) ** 2.4;
function luminance(color) {
  const [red, green, blue] = channels(color).map(value => linear(value / 255));
  return 0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05;
}
function background(node) {
  const color = getComputedStyle(node).backgroundColor;
  return channels(color)[3] === 0 ? background(node.parentElement) : color;
}
const hasText = node => [...node.childNodes].some(child => child.data?.trim());
return [...document.body.querySelectorAll("*")]
  .filter(node => node.offsetParent && hasText(node))
  .filter(node => {
    const ratio = luminance(getComputedStyle(node).color) / luminance(background(node));
    return Math.max(ratio, 1 / ratio) < 4.5;
  }).map(node => node.textContent);
"""

LAYOUT_PROBLEMS = """
const boxes = (parent, selector) => [...parent.querySelectorAll(selector)]
  .map(node => node.getBoundingClientRect()).filter(box => box.width > 0);
const axes = [...document.querySelectorAll(".axis")].map(axis => boxes(axis, "span"));
const overlap = labels => labels.some((box, i) => i > 0 && box.left < labels[i - 1].right);
return Object.entries({
  "the page scrolls sideways": document.documentElement.scrollWidth > innerWidth,
  "an axis has no scale": axes.length === 0 || axes.some(labels => labels.length < 2),
  "axis labels overlap": axes.some(overlap),
  "text overflows its box": [...document.querySelectorAll("article, dl div, th, td")]
    .some(node => node.scrollWidth > node.clientWidth + 1),
  "a navigation item wraps": boxes(document, "nav > :not(h1)").some(box => box.height > 30),
}).filter(([, found]) => found).map(([problem]) => problem);
"""


class Card(NamedTuple):
    tone: str
    verdict: str
    figures: list[str]
    replies: dict[str, int]
    bars: dict[str, int]  # by instance
    has_progress: bool


class OrderPage:
    """A panel is "sale" or "duplicate". A card's id is its panel and "-locked" or "-unlocked"."""

    def __init__(self, driver: Any, language: str) -> None:
        self.driver, self.language = driver, language

    def say(self, english: str, chinese: str) -> str:
        return english if self.language == "en" else chinese

    def open(self, port: int) -> None:
        self.driver.get(f"http://127.0.0.1:{port}/")
        self.await_ready()

    def await_ready(self) -> None:
        await_true(self.find("#duplicate").is_displayed, "the page is ready", HANG_TIMEOUT_S)
        self.driver.execute_script(MANUAL_TIMERS)

    def find(self, selector: str) -> Any:
        return self.driver.find_element("css selector", selector)

    def visible(self, selector: str) -> list[Any]:
        found = self.driver.find_elements("css selector", selector)
        return [node for node in found if node.is_displayed()]

    def fill(self, **values: object) -> None:
        for name, value in values.items():
            field = self.find(f"[name={name}]")
            field.clear()
            field.send_keys(str(value))

    def press(self, panel: str, control: str) -> None:
        self.click(self.find(f"#{panel} [name={control}]"))

    def click(self, node: Any) -> None:
        # At the bottom of the window, the notice of an outage could cover the element.
        self.driver.execute_script("arguments[0].scrollIntoView({block: 'center'})", node)
        node.click()

    def await_end(self) -> None:
        script = "return !document.querySelector('[aria-disabled=true]')"
        await_true(lambda: self.driver.execute_script(script), "the run ends", HANG_TIMEOUT_S)

    def run(self, panel: str, button: str = "one") -> None:
        self.press(panel, button)
        self.await_end()

    def card(self, name: str) -> Card:
        return Card(*self.driver.execute_script(READ_CARD, name))

    def await_replies(self, name: str, counts: dict[str, int]) -> None:
        await_true(
            lambda: self.card(name).replies == counts, f"the replies {counts}", HANG_TIMEOUT_S
        )

    def await_outage(self, text: str) -> None:
        """Wait until the notice starts with the text. An empty text waits until there is none."""

        def is_shown() -> bool:
            shown: str = self.find("#outage").text
            return shown.startswith(text) if text else not shown

        await_true(is_shown, f"the outage notice '{text}'", HANG_TIMEOUT_S)

    def red_figures(self, name: str) -> set[str]:
        return set(self.driver.execute_script(RED_FIGURES, name))

    def dimmed_cards(self) -> set[str]:
        return {
            card.get_attribute("id")
            for card in self.visible("article")
            if card.value_of_css_property("filter") != "none"
        }

    def is_in_view(self, selector: str) -> bool:
        return bool(self.driver.execute_script(IS_IN_VIEW, selector))

    def overlap(self, first: str, second: str) -> bool:
        return bool(self.driver.execute_script(OVERLAP, first, second))

    def expire_timeouts(self) -> None:
        self.driver.execute_script("expireTimers()")

    def type(self, keys: str) -> None:
        actions = importlib.import_module("selenium.webdriver").ActionChains(self.driver)
        actions.send_keys(keys).perform()

    def hold_requests_after_the_first(self) -> None:
        self.driver.execute_script(HOLD_REQUESTS)

    def send_held_requests(self) -> None:
        self.driver.execute_script("sendHeld()")

    def emulate(self, color_scheme: str, width: int, height: int = 800) -> None:
        feature = {"name": "prefers-color-scheme", "value": color_scheme}
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [feature]})
        self.driver.execute_cdp_cmd(
            "Emulation.setDeviceMetricsOverride",
            {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False},
        )

    def save_panel(self, panel: str, path: Path) -> None:
        """Save a picture of the page from its top to the end of the panel."""
        box = self.find(f"#{panel}").rect
        width = self.driver.execute_script("return innerWidth")
        clip = {"x": 0, "y": 0, "width": width, "height": box["y"] + box["height"] + 24, "scale": 1}
        picture = self.driver.execute_cdp_cmd(
            "Page.captureScreenshot", {"clip": clip, "captureBeyondViewport": True}
        )
        path.write_bytes(base64.b64decode(picture["data"]))
