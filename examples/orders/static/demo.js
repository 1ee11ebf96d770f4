// Submits one order 20 times, and draws the critical sections that the replies report.
const REQUESTS = 20;
const RESTOCK = "\n./dev stop; PAWL_ORDERS_STOCK=default=100 ./dev run\n";
const RESET_COMPOSE = "\ndocker compose down --volumes; docker compose up";
const TEXT = {
  service: ["order service", "订单服务"],
  metrics: ["Metrics", "监控指标"],
  otherLanguage: ["中文", "English"],
  title: ["Twenty requests, one order", "提交 20 次，只生成一个订单"],
  intro: ["All instances compete for the same lock. The first holder creates the order. " +
    "The others wait their turn and find that it already exists.",
    "所有实例竞争同一把分布式锁。第一个请求创建订单，其余请求排队进入，发现订单已存在。"],
  submit: ["Submit 20 times at once", "并发提交 20 次"],
  ordersCreated: ["Orders created", "创建订单数"],
  duplicates: ["Duplicates detected", "识别重复提交"],
  concurrent: ["Most holders at once", "临界区最大并发数"],
  stock: ["Stock before and after", "库存变化"],
  timeline: ["Critical sections", "临界区时间线"],
  waiting: ["Waiting", "等待锁"],
  created: ["Created the order", "创建订单"],
  duplicate: ["Found a duplicate", "重复提交"],
  empty: ["Submit the order to see its timeline.", "提交订单后显示时间线。"],
  good: ["✓ No critical sections overlapped, and the order was created exactly once.",
    "✓ 临界区没有重叠，订单只创建了一次。"],
  overlap: ["Critical sections overlapped: the lock is off, or the hosts' clocks differ.",
    "临界区发生重叠：未启用锁，或各主机时钟不一致。"],
  oversold: ["The order was created more than once.", "订单被重复创建。"],
  soldOut: ["Sold out: there is not enough stock. " +
    `To restock, restart the demo with the same options:${RESTOCK}` +
    `With Docker, reset its data instead:${RESET_COMPOSE}`,
    `库存已售完。要补货，请用原来的选项重启演示：${RESTOCK}使用 Docker 时，请改为重置演示数据：${RESET_COMPOSE}`],
  failed: ["A request failed: ", "请求失败："],
  note: ["Times are measured by the instances. Each holder simulates 20 ms of work. " +
    "Over HTTP/1.1, a browser sends six requests at a time.",
    "时间由各实例实测。每个请求持锁后模拟 20 ms 业务处理。HTTP/1.1 下浏览器最多同时发送 6 个请求。"],
};

let chinese = navigator.language.startsWith("zh");
let verdict = {key: "empty"};
const $ = id => document.getElementById(id);
const translate = key => TEXT[key][Number(chinese)];

function add(parent, tag, className, textContent = "") {
  return parent.appendChild(Object.assign(document.createElement(tag), {className, textContent}));
}

function showText() {
  document.documentElement.lang = chinese ? "zh-CN" : "en";
  for (const node of document.querySelectorAll("[data-text]")) {
    node.textContent = translate(node.dataset.text);
  }
  $("verdict").textContent = translate(verdict.key) + (verdict.detail ?? "");
  $("verdict").className = ["empty", "good"].includes(verdict.key) ? verdict.key : "bad";
}

async function call(path, body) {
  const response = await fetch(path, {
    method: body ? "POST" : "GET",
    headers: {"Content-Type": "application/json", "Accept-Language": chinese ? "zh" : "en"},
    body: JSON.stringify(body),
  });
  const reply = await response.json();
  if (!response.ok) throw new Error(reply.message);
  return reply;
}

function addLane(name, className) {
  const lane = add($("timeline"), "div", "lane");
  add(lane, "b", "", name);
  return add(lane, "div", className);
}

function drawTimeline(sections) {
  const startUs = Math.min(...sections.map(s => s.receivedUs));
  const spanUs = Math.max(...sections.map(s => s.leaveUs)) - startUs;
  const magnitude = 10 ** Math.floor(Math.log10(spanUs / 8));
  const tickUs = magnitude * [1, 2, 5, 10].find(n => n * magnitude >= spanUs / 8);
  const percent = us => `${100 * us / spanUs}%`;
  const addBar = (row, kind, fromUs, toUs) => Object.assign(
    add(row, "i", kind).style, {left: percent(fromUs - startUs), width: percent(toUs - fromUs)});

  $("timeline").style.setProperty("--tick", percent(tickUs));
  for (const instance of new Set(sections.map(s => s.servedBy).sort())) {
    const track = addLane(instance, "track");
    for (const s of sections.filter(s => s.servedBy === instance)) {
      const row = add(track, "div", "request");
      row.title = `${(s.leaveUs - s.enterUs) / 1000} ms, token ${s.token}`;
      addBar(row, "waiting", s.receivedUs, s.enterUs);
      addBar(row, s.duplicate ? "duplicate" : "created", s.enterUs, s.leaveUs);
    }
  }
  const axis = addLane("", "axis");
  for (let us = 0; us < spanUs; us += tickUs) {
    add(axis, "span", "", `${us / 1000} ms`).style.left = percent(us);
  }
}

async function runDemo() {
  const order = {orderId: `demo-${Math.random().toString(36).slice(2, 10)}`, userId: "u001"};
  $("lock").textContent = `order:${order.orderId}`;
  const before = await call("api/stock/default");
  const results = await Promise.allSettled(
    Array.from({length: REQUESTS}, () => call("api/order/submit?workMs=20", order)));
  const after = await call("api/stock/default");

  const replies = results.flatMap(result => result.value ?? []);
  const sections = replies.filter(r => r.section).map(r => ({...r, ...r.section}))
    .sort((a, b) => a.enterUs - b.enterUs);
  const created = replies.filter(r => !r.duplicate).length;
  const holdersAt = us => sections.filter(s => s.enterUs <= us && us < s.leaveUs).length;
  const concurrent = Math.max(0, ...sections.map(s => holdersAt(s.enterUs)));

  $("created").textContent = created;
  $("duplicates").textContent = replies.length - created;
  $("concurrent").textContent = concurrent;
  $("stock").textContent = `${before.quantity} → ${after.quantity}`;
  $("timeline").replaceChildren();
  if (sections.length > 0) drawTimeline(sections);
  if (created === 0 && after.quantity === 0) return {key: "soldOut"};
  if (replies.length < REQUESTS) throw results.find(result => result.reason).reason;
  return {key: created > 1 ? "oversold" : concurrent > 1 ? "overlap" : "good"};
}

$("submit").onclick = async () => {
  $("submit").disabled = true;
  verdict = await runDemo().catch(error => ({key: "failed", detail: error.message}));
  showText();
  $("submit").disabled = false;
};
$("language").onclick = () => {
  chinese = !chinese;
  showText();
};
showText();
