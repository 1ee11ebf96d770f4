// All text of the page, as [English, Chinese]. {0}, {1}... stand for the arguments of translate().
const TEXT = {
  title: ["pawl order service", "pawl 订单服务"],
  service: ["order service", "订单服务"],
  metrics: ["Metrics", "监控指标"],
  otherLanguage: ["中文", "English"],
  deployed: [
    "This service is not in demonstration mode, so the page has no lock switch and no flash " +
      "sale: visitors must not turn the lock off or set the stock. For both, start the service " +
      "with ./dev run. The button below places a real order.",
    "本服务未开启演示模式，因此页面上没有锁开关，也没有秒杀：访客不应能关闭锁或设置库存。" +
      "如需这两项，请用 ./dev run 启动服务。下面的按钮会创建真实订单。",
  ],
  noMode: [
    "The order service did not reply. Check that it is running, and reload the page.",
    "订单服务没有响应。请确认服务正在运行，然后刷新页面。",
  ],
  note: [
    "The instances measure all times. The page sends five requests at a time, because a " +
      "browser limits its connections. A delay stands in for the payment.",
    "所有时间均由各实例实测。受浏览器限制，页面最多同时发送 5 个请求。支付过程用一段延时模拟。",
  ],
  lockDown: [
    "The lock server is unavailable, so the order service refuses orders that need the lock.",
    "锁服务不可用，订单服务会拒绝需要加锁的订单。",
  ],
  lockNotReady: [
    "The lock server is not ready, so the order service refuses orders that need the lock.",
    "锁服务尚未就绪，订单服务会拒绝需要加锁的订单。",
  ],
  databaseDown: [
    "The database is unavailable, so the order service cannot record orders.",
    "数据库不可用，订单服务无法保存订单。",
  ],
  serviceDown: [
    "The order service is not available. Check that it is running.",
    "订单服务不可用。请确认服务正在运行。",
  ],
  stalled: [
    "The order service, its lock server or its database has stopped replying.",
    "订单服务、锁服务或数据库暂时没有响应。",
  ],

  saleTitle: ["Flash sale", "秒杀"],
  saleIntro: [
    "Each buyer reads the stock, pays, and writes the new stock to the database. " +
      "Both sides run the same code. Only the lock differs.",
    "每个买家先读取库存，再支付，最后把新库存写回数据库。两侧运行同一段代码，唯一的区别是有没有锁。",
  ],
  duplicateTitle: ["Duplicate submission", "重复提交"],
  duplicateIntro: [
    "One order is submitted 20 times at once, as after double clicks and retries. " +
      "It must be created only once.",
    "同一个订单被并发提交 20 次，就像连续点击和重试那样。订单只应创建一次。",
  ],
  stock: ["Stock", "库存"],
  buyers: ["Buyers", "买家数"],
  useLock: ["Use the lock", "使用锁"],
  runBoth: ["Run both", "对比运行"],
  runOne: ["Run one side", "只运行一侧"],
  submit: ["Submit 20 times", "提交 20 次"],
  stop: ["Stop", "停止"],
  badNumber: [
    "{0}: enter a whole number from {1} to {2}.",
    "{0}：请输入 {1} 到 {2} 之间的整数。",
  ],

  unlocked: ["Without the lock", "不加锁"],
  locked: ["With the lock", "加锁"],
  earlier: ["Earlier run", "之前的结果"],
  lockedBelow: ["↓ With the lock: {0}", "↓ 加锁：{0}"],
  saleCaption: ["Stock {0} · Buyers {1} · {2}", "库存 {0} · 买家 {1} · {2}"],
  duplicateCaption: ["Order {0} · {1}", "订单 {0} · {1}"],
  sold: ["Sold", "售出"],
  left: ["Left", "剩余"],
  oversold: ["Oversold", "超卖"],
  orders: ["Orders", "订单数"],
  repeats: ["Repeats ignored", "已拦截重复"],
  stockChange: ["Stock", "库存变化"],
  concurrent: ["Most at once", "最大并发"],

  idle: ["No result yet.", "尚无结果。"],
  queued: ["Waiting for the other side to finish.", "等待另一侧运行结束。"],
  running: ["Running: {0} of {1} requests finished.", "运行中：已完成 {0} / {1} 个请求。"],
  notStarted: ["The run could not start: {0}.", "无法开始运行：{0}。"],
  draining: [
    "Stopping: waiting for the requests that were already sent.",
    "正在停止：等待已发出的请求完成。",
  ],
  canceled: ["You stopped the run before it sent an order.", "运行已手动停止，未发出任何订单。"],
  stopped: [
    "You stopped the run after {0} of {1} requests.",
    "运行已手动停止，{1} 个请求中发出了 {0} 个。",
  ],
  incomplete: ["{0} of {1} requests failed: {2}.", "{1} 个请求中有 {0} 个失败：{2}。"],
  comma: [", ", "、"],
  sentenceGap: [" ", ""],
  noTotals: ["The totals could not be read: {0}.", "无法读取统计结果：{0}。"],
  saleOversold: [
    "Oversold by {0}: several buyers read the same stock, and overwrote each other's updates.",
    "超卖 {0} 件：多个买家读到了相同的库存，又互相覆盖了扣减结果。",
  ],
  wrongStock: [
    "The stock is wrong: it should be {0}, but some deductions were overwritten.",
    "库存不正确：应剩余 {0} 件，但部分扣减被并发请求覆盖了。",
  ],
  saleGood: [
    "Nothing was oversold. The lock let one buyer in at a time, across all instances.",
    "没有超卖。在所有实例之间，锁每次只放行一个买家。",
  ],
  duplicateRepeated: [
    "The order was created {0} times: each of those requests checked before another had written.",
    "订单被创建了 {0} 次：这些请求都在其他请求写入之前完成了检查。",
  ],
  duplicateGood: [
    "The order was created exactly once. The lock let one request in at a time.",
    "订单只创建了一次。锁每次只放行一个请求。",
  ],
  duplicateSoldOut: [
    "No order was created, because the stock is sold out. The service's operator can restock " +
      "it by setting PAWL_ORDERS_STOCK to default=100.",
    "库存已售完，未创建订单。服务的运维人员可以把 PAWL_ORDERS_STOCK 设为 default=100 来补货。",
  ],
  overlap: [
    "Critical sections overlapped: the service runs without its lock, or the hosts' clocks differ.",
    "临界区发生重叠：服务未启用锁，或各主机时钟不一致。",
  ],
  lucky: [
    "Nothing went wrong this time, but nothing prevented it.",
    "这一次没有出错，但也没有任何保护。",
  ],

  timeline: [
    "Timeline of the critical sections on each instance. The table below has the same data.",
    "各实例的临界区时间线。下方表格包含相同的数据。",
  ],
  barNote: [
    "A bar is one request's critical section. A line is its wait for the lock.",
    "色块表示一个请求的临界区，细线表示等待锁的时间。",
  ],
  everyReply: ["Every reply", "全部响应"],
  number: ["Request", "请求"],
  reply: ["Reply", "响应"],
  instance: ["Instance", "实例"],
  waitedMs: ["Waited, ms", "等待（毫秒）"],
  insideMs: ["Inside, ms", "临界区（毫秒）"],

  // Each kind of reply has a name, and a note that explains it. See kindOf() in run.js.
  // A note stands below the run's totals, so it must say that it describes only one request.
  created: ["Created", "已创建"],
  createdNote: ["The request created an order.", "请求创建了一个订单。"],
  excess: ["Created in excess", "多创建"],
  excessNote: [
    "The request created an order that should not exist.",
    "请求创建了一个本不该存在的订单。",
  ],
  duplicate: ["Repeat ignored", "已拦截重复"],
  duplicateNote: [
    "The order already existed, so the request did not create another.",
    "订单已经存在，请求没有再次创建。",
  ],
  soldOut: ["Sold out", "已售完"],
  soldOutNote: [
    "No stock was left, so the request created no order.",
    "库存已经为零，请求没有创建订单。",
  ],
  busy: ["Lock busy", "锁被占用"],
  busyNote: [
    "Other requests held the lock, so this one gave up.",
    "锁被其他请求占用，这个请求放弃了等待。",
  ],
  unreachable: ["Lock server unreachable", "锁服务无法连接"],
  unreachableNote: [
    "The server that keeps the locks, such as Redis, did not reply, so the request was rejected.",
    "保存锁的服务（例如 Redis）没有响应，因此这个请求被拒绝。",
  ],
  notReady: ["Lock server not ready", "锁服务尚未就绪"],
  notReadyNote: [
    "The lock server grants no locks yet, so the request was rejected. After a restart or a " +
      "failover, that is normal until earlier locks have expired. Try again shortly.",
    "锁服务暂不授予锁，因此这个请求被拒绝。重启或主从切换后，需要等之前的锁过期，这是正常现象。" +
      "请稍后重试。",
  ],
  refused: ["Lock server refused", "锁服务拒绝加锁"],
  refusedNote: [
    "The lock server replied to the request with an error, whose code is in the table below.",
    "锁服务对这个请求返回了错误，错误码见下方表格。",
  ],
  lost: ["Lock lost", "锁已失效"],
  lostNote: [
    "The request lost its lock, so it wrote nothing.",
    "这个请求失去了锁，因此没有写入数据。",
  ],
  database: ["Database unavailable", "数据库不可用"],
  databaseNote: [
    "The service could not use its database, so the request was rejected.",
    "订单服务无法访问数据库，因此这个请求被拒绝。",
  ],
  unknown: ["Commit not confirmed", "提交结果未确认"],
  unknownNote: [
    "The database did not confirm the write, so the order may or may not exist.",
    "数据库没有确认写入结果，订单可能已创建，也可能没有。",
  ],
  overloaded: ["Service overloaded", "服务过载"],
  overloadedNote: [
    "The instance had too many requests, so it rejected this one.",
    "实例的请求数已达上限，因此拒绝了这个请求。",
  ],
  stopping: ["Service stopping", "服务正在停止"],
  stoppingNote: [
    "The instance was shutting down, so it rejected the request.",
    "实例正在停止，因此拒绝了这个请求。",
  ],
  disabled: ["Demonstration mode is off", "演示模式未开启"],
  disabledNote: [
    "The service no longer accepts demonstration orders, so reload the page.",
    "服务已不再接受演示订单，请刷新页面。",
  ],
  other: ["Other error", "其他错误"],
  otherNote: [
    "The reply was an unexpected error, whose code is in the table below.",
    "响应是意料之外的错误，错误码见下方表格。",
  ],
  noReply: ["No reply", "无响应"],
  noReplyNote: [
    "The order service did not reply, so the order may exist, or may still be created.",
    "订单服务没有响应，订单可能已创建，也可能稍后才创建。",
  ],
  notSent: ["Not sent", "未发送"],
  notSentNote: [
    "You stopped the run before the page sent the request.",
    "页面发出这个请求之前，运行已被手动停止。",
  ],
};

// The choice is in the address, so it survives a reload even if the browser blocks storage.
const address = new URL(location);
let chinese = (address.searchParams.get("lang") ?? navigator.language).startsWith("zh");

export function switchLanguage() {
  chinese = !chinese;
  address.searchParams.set("lang", language());
  history.replaceState(null, "", address);
}

export function language() {
  return chinese ? "zh-CN" : "en";
}

export function translate(key, ...values) {
  return TEXT[key][Number(chinese)].replace(/\{(\d)\}/g, (_, index) => values[index]);
}

// Appends an element. Its content is always text, never markup.
export function add(parent, tag, className, textContent = "") {
  return parent.appendChild(Object.assign(document.createElement(tag), {className, textContent}));
}
