// Computes the figures and the verdict of one run.
import {translate} from "./text.js";

export const NORMAL_KINDS = ["created", "excess", "duplicate", "soldOut", "notSent"];

// Returns the replies, with the orders beyond the stock (or beyond the first) marked as excess.
export function markExcess(run) {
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
export function countKinds(replies) {
  const counts = Object.fromEntries(NORMAL_KINDS.map(kind => [kind, 0]));
  for (const {kind} of replies) counts[kind] = (counts[kind] ?? 0) + 1;
  return counts;
}

// Returns what a finished run has shown, or undefined if its totals are unknown.
export function measure(run) {
  if (run?.after?.httpStatus !== 200 || run.state !== "done") return undefined;
  const {sold, left} = run.after;
  return {
    sold,
    left,
    expectedLeft: Math.max(0, run.before.stock - sold),
    oversold: Math.max(0, sold - run.plan.limit),
    orders: sold,
    repeats: countKinds(run.replies).duplicate,
    stockChange: `${run.before.stock} → ${left}`,
    concurrent: mostAtOnce(run.replies),
  };
}

// What differs between the two demonstrations. wrong() returns {figure: explanation}, with false for
// a figure that is right. So the verdict explains each figure that the card shows in red.
export const VIEWS = {
  sale: {
    figures: ["sold", "left", "oversold", "concurrent"],
    keyFigure: "oversold",
    caption: (plan, time) => translate("saleCaption", plan.limit, plan.requests, time),
    wrong: ({oversold, left, expectedLeft}) => ({
      oversold: oversold > 0 && translate("saleOversold", oversold),
      left: left !== expectedLeft && translate("wrongStock", expectedLeft),
    }),
    good: "saleGood",
  },
  duplicate: {
    figures: ["orders", "repeats", "stockChange", "concurrent"],
    keyFigure: "orders",
    caption: (plan, time) => translate("duplicateCaption", plan.orderId, time),
    // Other customers also change the real stock, so only a repeated order makes it suspect.
    wrong: ({orders, left, expectedLeft}) => ({
      orders: orders > 1 && translate("duplicateRepeated", orders),
      stockChange: orders > 1 && left !== expectedLeft && translate("wrongStock", expectedLeft),
    }),
    good: "duplicateGood",
  },
};

// Returns {figure: explanation or false}. Without the lock, requests are expected to overlap.
export function findWrong(view, locked, figures) {
  if (!figures) return {};
  const concurrent = locked && figures.concurrent > 1 && translate("overlap");
  return {...view.wrong(figures), concurrent};
}

// Returns a tone and a text. Only a locked run in which every request was served is "good".
export function judge(view, locked, run, figures) {
  if (!run) return ["idle", translate("idle")];
  if (run.state === "queued") return ["idle", translate("queued")];
  if (run.state === "running") {
    return ["idle", translate("running", run.replies.length, run.plan.requests)];
  }
  if (run.state === "draining") return ["idle", translate("draining")];
  if (run.state === "canceled") return ["warning", translate("canceled")];
  if (run.before.httpStatus !== 200) {
    return ["warning", translate("notStarted", translate(run.before.kind))];
  }

  const failed = run.replies.filter(reply => !NORMAL_KINDS.includes(reply.kind));
  const causes = [...new Set(failed.map(reply => translate(reply.kind)))].join(translate("comma"));
  const sent = run.plan.requests - countKinds(run.replies).notSent;
  const {concurrent, ...totals} = findWrong(view, locked, figures);
  // A request that has lost its lock also overlaps the next one, and is reported as a failure.
  const harm = [...Object.values(totals), failed.length === 0 && concurrent].filter(Boolean);
  const problems = [
    sent < run.plan.requests && translate("stopped", sent, run.plan.requests),
    ...harm,
    failed.length > 0 && translate("incomplete", failed.length, sent, causes),
    !figures && translate("noTotals", translate(run.after.kind)),
  ].filter(Boolean);
  if (problems.length > 0) {
    return [harm.length > 0 ? "bad" : "warning", problems.join(translate("sentenceGap"))];
  }
  if (figures.sold === 0) return ["warning", translate("duplicateSoldOut")];
  if (!locked) return ["warning", translate("lucky")];
  return ["good", translate(view.good)];
}
