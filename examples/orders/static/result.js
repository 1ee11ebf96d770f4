// Shows one run in its card. Everything in the card is computed from that run alone.
import {add, language, translate} from "./text.js";
import {drawTimeline} from "./timeline.js";
import {countKinds, findWrong, judge, markExcess, measure, NORMAL_KINDS} from "./verdict.js";

function showFigures(list, view, figures, wrong) {
  list.replaceChildren();
  for (const name of view.figures) {
    const tile = add(list, "div", name === view.keyFigure ? "key" : "");
    tile.classList.toggle("wrong", Boolean(wrong[name]));
    add(tile, "dt", "", translate(name));
    add(tile, "dd", "", figures?.[name] ?? "–").dataset.figure = name;
  }
}

function showCounts(list, replies) {
  list.replaceChildren();
  for (const [kind, count] of Object.entries(countKinds(replies))) {
    if (count === 0) continue;
    const item = add(list, "li", NORMAL_KINDS.includes(kind) ? "" : "failure");
    add(item, "i", `bar ${kind}`);
    add(item, "span", "", translate(kind));
    add(item, "b", "", count);
    add(item, "p", "", translate(`${kind}Note`));
  }
}

function showTable(body, replies) {
  const milliseconds = us => (us / 1000).toFixed(1);
  body.replaceChildren();
  for (const reply of replies.sort((a, b) => a.number - b.number)) {
    const {section, kind} = reply;
    const row = add(body, "tr", "");
    const code = reply.lockError ?? reply.code ?? `HTTP ${reply.httpStatus}`;
    for (const cell of [
      reply.number,
      translate(kind) + (["refused", "other"].includes(kind) ? ` (${code})` : ""),
      reply.servedBy,
      section && milliseconds(section.enterUs - section.receivedUs),
      section && milliseconds(section.leaveUs - section.enterUs),
    ]) {
      add(row, "td", "", cell ?? "–");
    }
  }
}

// Fills the card from the run, or empties it if there is none.
export function showResult({card, locked, run, isEarlier}, view) {
  const part = selector => card.querySelector(selector);
  const replies = run ? markExcess(run) : [];
  const figures = measure(run);
  const [tone, verdict] = judge(view, locked, run, figures);
  const time = run?.time?.toLocaleTimeString(language());
  const isActive = ["running", "draining"].includes(run?.state);

  card.className = tone;
  card.toggleAttribute("data-earlier", Boolean(run && isEarlier));
  part("h3").textContent = translate(locked ? "locked" : "unlocked");
  part("header .caption").textContent = time ? view.caption(run.plan, time) : "";
  showFigures(part("dl"), view, figures, findWrong(view, locked, figures));
  // A screen reader announces the verdict, but not each step of the progress.
  part(".verdict").setAttribute("aria-busy", isActive);
  part(".verdict").textContent = verdict;
  Object.assign(part("progress"), {
    hidden: !isActive,
    max: run?.plan.requests ?? 1,
    value: replies.length,
    ariaLabel: verdict,
  });
  showCounts(part(".replies"), replies);
  drawTimeline(part(".timeline"), replies);
  part("details").hidden = replies.length === 0;
  showTable(part("tbody"), replies);
}
