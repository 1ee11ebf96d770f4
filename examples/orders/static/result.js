// Shows one run in its card. Everything in the card is computed from that run alone.
import {add, language, translate} from "./text.js";
import {drawTimeline} from "./timeline.js";

const NORMAL_KINDS = ["created", "excess", "duplicate", "soldOut"];

// Returns the replies, with the orders beyond the stock (or beyond the first) marked as excess.
function markExcess(run) {
  const excess = run.replies
    .filter(reply => reply.kind === "created" && reply.section)
    .sort((a, b) => a.section.leaveUs - b.section.leaveUs)
    .slice(run.plan.limit);
  return run.replies.map(reply => (excess.includes(reply) ? {...reply, kind: "excess"} : reply));
}

function mostAtOnce(replies) {
  const sections = replies.flatMap(reply => reply.section ?? []);
  const insideAt = us => sections.filter(s => s.enterUs <= us && us < s.leaveUs).length;
  return Math.max(0, ...sections.map(s => insideAt(s.enterUs)));
}

// Returns {kind: count}, with the normal kinds first.
function countKinds(replies) {
  const counts = Object.fromEntries(NORMAL_KINDS.map(kind => [kind, 0]));
  for (const {kind} of replies) counts[kind] = (counts[kind] ?? 0) + 1;
  return counts;
}

// Returns what a finished run has shown, or undefined if its totals are unknown.
function measure(run) {
  if (run?.after?.httpStatus !== 200 || run.state !== "done") return undefined;
  const {sold, left} = run.after;
  return {
    sold,
    left,
    expectedLeft: run.before.stock - sold,
    oversold: Math.max(0, sold - run.plan.limit),
    orders: sold,
    duplicates: countKinds(run.replies).duplicate,
    stockChange: `${run.before.stock} → ${left}`,
    concurrent: mostAtOnce(run.replies),
  };
}

// What differs between the two demonstrations. harm() returns a translation key and its values.
export const VIEWS = {
  sale: {
    figures: ["sold", "left", "oversold", "concurrent"],
    keyFigure: "oversold",
    caption: (plan, time) => translate("saleCaption", plan.limit, plan.requests, time),
    harm({oversold, left, expectedLeft}) {
      if (oversold > 0) return ["saleOversold", oversold];
      return left === expectedLeft ? undefined : ["saleMiscounted", expectedLeft];
    },
    good: "saleGood",
  },
  duplicate: {
    figures: ["orders", "duplicates", "stockChange", "concurrent"],
    keyFigure: "orders",
    caption: (plan, time) => translate("duplicateCaption", plan.orderId, time),
    harm: ({orders}) => (orders > 1 ? ["duplicateRepeated", orders] : undefined),
    good: "duplicateGood",
  },
};

// Returns a tone and a text. Only a locked run in which every request was served is "good".
function judge(view, locked, run, figures) {
  if (!run) return ["idle", translate("idle")];
  if (run.state === "queued") return ["idle", translate("queued")];
  if (run.state === "running") {
    return ["idle", translate("running", run.replies.length, run.plan.requests)];
  }
  if (run.state === "stopped") return ["warning", translate("stopped")];
  if (run.before.httpStatus !== 200) {
    return ["warning", translate("notStarted", translate(run.before.kind))];
  }

  const failed = run.replies.filter(reply => !NORMAL_KINDS.includes(reply.kind));
  const causes = [...new Set(failed.map(reply => translate(reply.kind)))].join(translate("comma"));
  const harm = figures && view.harm(figures);
  const problems = [
    harm && translate(...harm),
    failed.length > 0 && translate("incomplete", failed.length, run.plan.requests, causes),
    !figures && translate("noTotals", translate(run.after.kind)),
  ].filter(Boolean);
  if (problems.length > 0) return [harm ? "bad" : "warning", problems.join(" ")];
  if (figures.sold === 0) return ["warning", translate("duplicateSoldOut")];
  if (!locked) return ["warning", translate("lucky")];
  if (figures.concurrent > 1) return ["bad", translate("overlap")];
  return ["good", translate(view.good)];
}

function showFigures(list, view, figures) {
  list.replaceChildren();
  for (const name of view.figures) {
    const tile = add(list, "div", name === view.keyFigure ? "key" : "");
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
  }
}

function showTable(body, replies) {
  const milliseconds = us => (us / 1000).toFixed(1);
  body.replaceChildren();
  for (const reply of replies.sort((a, b) => a.number - b.number)) {
    const {section, kind} = reply;
    const row = add(body, "tr", "");
    const code = kind === "other" ? ` (${reply.code ?? `HTTP ${reply.httpStatus}`})` : "";
    for (const cell of [
      reply.number,
      translate(kind) + code,
      reply.servedBy,
      section && milliseconds(section.enterUs - section.receivedUs),
      section && milliseconds(section.leaveUs - section.enterUs),
    ]) {
      add(row, "td", "", cell ?? "–");
    }
  }
}

// Fills the card from the run, or empties it if there is none.
export function showResult(card, view, locked, run) {
  const part = selector => card.querySelector(selector);
  const replies = run ? markExcess(run) : [];
  const figures = measure(run);
  const [tone, verdict] = judge(view, locked, run, figures);
  const time = run?.time?.toLocaleTimeString(language());

  card.className = tone;
  part("h3").textContent = translate(locked ? "locked" : "unlocked");
  part("header .caption").textContent = time ? view.caption(run.plan, time) : "";
  showFigures(part("dl"), view, figures);
  // A screen reader announces the verdict, but not each step of the progress.
  part(".verdict").setAttribute("aria-busy", run?.state === "running");
  part(".verdict").textContent = verdict;
  Object.assign(part("progress"), {
    hidden: run?.state !== "running",
    max: run?.plan.requests ?? 1,
    value: replies.length,
    ariaLabel: verdict,
  });
  showCounts(part(".replies"), replies);
  drawTimeline(part(".timeline"), replies);
  part("details").hidden = replies.length === 0;
  showTable(part("tbody"), replies);
}
