// Connects the forms to the runs, and the runs to their cards.
import {watchHealth} from "./health.js";
import {showResult} from "./result.js";
import {call, duplicatePlan, execute, newRun, realOrderPlan, salePlan} from "./run.js";
import {language, switchLanguage, translate} from "./text.js";
import {VIEWS} from "./verdict.js";

const $ = id => document.getElementById(id);
const panels = [];
let notice; // the key of the text above the panels
let outage; // the key of the text that describes an outage
let active; // the panel that is running, and the controller that stops it

function showSide(panel, side) {
  showResult(side, VIEWS[panel.section.id]);
  // On a narrow screen the second card is out of view, so the first one quotes it and links to it.
  const [first, second] = panel.sides;
  if (!second) return;
  const below = first.card.querySelector(".below");
  below.hidden = !panel.sides.every(each => each.run && !each.isEarlier);
  Object.assign(below.firstChild, {
    href: `#${second.card.id}`,
    textContent: translate("lockedBelow", second.card.querySelector(".verdict").textContent),
  });
}

function showAlert(node, text) {
  // A screen reader would announce the same text again.
  if (node.textContent !== text) node.textContent = text;
}

function showOutage() {
  showAlert($("outage"), outage ? translate(outage) : "");
}

function showForm(panel) {
  const {both, one, stop} = panel.form.elements;
  // A disabled button would lose the keyboard focus.
  for (const button of [both, one]) button?.setAttribute("aria-disabled", Boolean(active));
  if (!active && document.activeElement === stop) one.focus({preventScroll: true});
  stop.hidden = active?.panel !== panel;
  for (const input of panel.inputs) {
    input.setAttribute("aria-invalid", panel.invalid.includes(input));
  }
  const errors = panel.invalid.map(({name, min, max}) =>
    translate("badNumber", translate(name), min, max),
  );
  showAlert(panel.section.querySelector(".error"), errors.join(" "));
}

function show() {
  document.documentElement.lang = language();
  $("language").lang = language() === "en" ? "zh-CN" : "en";
  for (const node of document.querySelectorAll("[data-text]")) {
    node.textContent = translate(node.dataset.text);
  }
  $("notice").textContent = notice ? translate(notice) : "";
  showOutage();
  for (const panel of panels) {
    showForm(panel);
    for (const side of panel.sides) showSide(panel, side);
  }
}

async function start(panel, sides) {
  panel.invalid = panel.inputs.filter(input => !input.validity.valid);
  if (panel.invalid.length > 0) {
    showForm(panel);
    panel.invalid[0].focus();
    return;
  }
  // The other side stays for comparison, but only if it ran with the same numbers.
  const values = Object.fromEntries(panel.inputs.map(input => [input.name, input.valueAsNumber]));
  if (JSON.stringify(values) !== JSON.stringify(panel.values)) {
    for (const side of panel.sides) side.run = undefined;
  }
  panel.values = values;
  for (const side of sides) side.run = newRun(panel.plan(side.locked, values));
  for (const side of panels.flatMap(each => each.sides)) side.isEarlier = !sides.includes(side);

  active = {panel, controller: new AbortController()};
  show();
  sides[0].card.querySelector(".headline").scrollIntoView({block: "nearest"});
  for (const side of sides) {
    await execute(side.run, active.controller.signal, () => showSide(panel, side));
  }
  active = undefined;
  panels.forEach(showForm);
}

// Shows the section, with one card for each position of the lock switch in `switches`.
function addPanel(section, plan, switches) {
  const form = section.querySelector("form");
  const sides = switches.map(locked => {
    const card = $("result").content.firstElementChild.cloneNode(true);
    card.id = `${section.id}-${locked ? "locked" : "unlocked"}`;
    return {locked, card: section.querySelector(".results").appendChild(card)};
  });
  const inputs = [...form.querySelectorAll("[type=number]")];
  const panel = {section, form, plan, sides, inputs, invalid: []};
  const {both, lock, one, stop} = form.elements;

  if (sides.length === 1) {
    both.remove();
    lock.parentElement.remove();
    one.className = "primary";
  }
  form.onsubmit = event => {
    event.preventDefault();
    if (active) return;
    const isChosen = side => event.submitter === both || side.locked === lock.checked;
    start(panel, sides.length === 1 ? sides : sides.filter(isChosen));
  };
  form.oninput = () => {
    panel.invalid = panel.invalid.filter(input => !input.validity.valid);
    showForm(panel);
  };
  // On a checkbox, Enter would press the form's first button, which ignores the switch.
  lock.onkeydown = event => {
    if (event.key !== "Enter") return;
    event.preventDefault();
    lock.click();
  };
  stop.onclick = () => active.controller.abort();
  section.hidden = false;
  panels.push(panel);
}

$("language").onclick = () => {
  switchLanguage();
  show();
};
show();

const mode = await call("mode");
if (mode.demo) {
  addPanel($("sale"), salePlan, [false, true]);
  addPanel($("duplicate"), duplicatePlan, [false, true]);
} else if (mode.httpStatus === 200) {
  notice = "deployed";
  addPanel($("duplicate"), realOrderPlan, [true]);
} else {
  notice = "noMode";
}
show();
watchHealth(current => {
  outage = current;
  showOutage();
});
