// Draws the critical sections that the instances reported in their replies.
import {add, translate} from "./text.js";

const TICKS_MAX = 6;
const LABELED_SHARE_MIN = 0.04; // A narrower bar has no room for the request's number.

function addLane(timeline, name, className) {
  const lane = add(timeline, "div", "lane");
  add(lane, "b", "", name);
  return add(lane, "div", className);
}

// Puts requests that do not overlap in time into the same row.
function packRows(replies) {
  const rows = [];
  for (const reply of replies.sort((a, b) => a.section.receivedUs - b.section.receivedUs)) {
    const row = rows.find(earlier => earlier.at(-1).section.leaveUs < reply.section.receivedUs);
    if (row) row.push(reply);
    else rows.push([reply]);
  }
  return rows;
}

export function drawTimeline(timeline, allReplies) {
  const replies = allReplies.filter(reply => reply.section);
  timeline.replaceChildren();
  timeline.hidden = replies.length === 0;
  if (timeline.hidden) return;

  const startUs = Math.min(...replies.map(reply => reply.section.receivedUs));
  const spanUs = Math.max(1000, ...replies.map(reply => reply.section.leaveUs - startUs));
  const magnitude = 10 ** Math.floor(Math.log10(spanUs / TICKS_MAX));
  const tickUs = magnitude * [1, 2, 5, 10].find(n => n * magnitude >= spanUs / TICKS_MAX);
  const percent = us => `${(100 * us) / spanUs}%`;

  function addBar(row, className, fromUs, toUs) {
    const bar = add(row, "i", className);
    Object.assign(bar.style, {left: percent(fromUs - startUs), width: percent(toUs - fromUs)});
    return bar;
  }

  function addRequest(row, {section, kind, number}) {
    addBar(row, "waiting", section.receivedUs, section.enterUs);
    const bar = addBar(row, `bar ${kind}`, section.enterUs, section.leaveUs);
    bar.title = `${translate("number")} ${number}: ${translate(kind)}`;
    if (section.leaveUs - section.enterUs > spanUs * LABELED_SHARE_MIN) add(bar, "span", "", number);
  }

  timeline.setAttribute("aria-label", translate("timeline"));
  timeline.style.setProperty("--tick", percent(tickUs));
  for (const instance of new Set(replies.map(reply => reply.servedBy).sort())) {
    const track = addLane(timeline, instance, "track");
    for (const requests of packRows(replies.filter(reply => reply.servedBy === instance))) {
      const row = add(track, "div", "row");
      for (const reply of requests) addRequest(row, reply);
    }
  }
  const axis = addLane(timeline, "", "axis");
  for (let us = 0; us < spanUs; us += tickUs) {
    add(axis, "span", "", `${us / 1000} ms`).style.left = percent(us);
  }
  add(timeline, "p", "caption", translate("barNote"));
}
