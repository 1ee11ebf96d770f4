// Sends the requests of one run, and records what the service replied.
// A browser opens six connections, and queues further requests. health.js needs the sixth.
const CONNECTIONS = 5;
const TIMEOUT_MS = 20000;
const SUBMISSIONS = 20;
const KINDS = {
  out_of_stock: "soldOut",
  order_in_progress: "busy",
  sale_busy: "busy",
  too_many_waiting: "busy",
  lock_unavailable: "refused",
  lock_lost: "lost",
  max_hold_reached: "lost",
  stale_token: "lost",
  database_unavailable: "database",
  outcome_unknown: "unknown",
  overloaded: "overloaded",
  shutting_down: "stopping",
  demo_disabled: "disabled",
};

// A request that failed and then found its order has status 200. It counts as that failure.
function kindOf(status, body) {
  if (body.storeUnreachable) return "unreachable";
  if (body.lockError === "PAWL_ENOTREADY") return "notReady";
  if (status === 200 && !body.foundAfter) return body.duplicate ? "duplicate" : "created";
  return KINDS[body.foundAfter ?? body.code] ?? "other";
}

// Returns the reply's fields, with httpStatus and kind. Never throws.
export async function call(path, content, stop) {
  const request = new AbortController();
  const abort = () => request.abort();
  const timer = setTimeout(abort, TIMEOUT_MS);
  stop?.addEventListener("abort", abort);
  try {
    const response = await fetch(path, {
      method: content ? "POST" : "GET",
      headers: {"Content-Type": "application/json"},
      body: JSON.stringify(content),
      signal: request.signal,
    });
    const isJson = response.headers.get("Content-Type")?.includes("json");
    const body = isJson ? await response.json() : {}; // A proxy's error page is a reply too.
    return {...body, httpStatus: response.status, kind: kindOf(response.status, body)};
  } catch {
    return {kind: "noReply"};
  } finally {
    clearTimeout(timer);
    stop?.removeEventListener("abort", abort);
  }
}

// A plan says how to start a run, what each request is, and where the totals are.
export function salePlan(locked, {stock, buyers}) {
  return {
    requests: buyers,
    limit: stock,
    start: stop => call("demo/sale", {stock}, stop),
    path: `demo/buy?lock=${locked ? "stock" : "none"}&workMs=100`,
    order: number => ({orderId: `sale-${number}`, userId: `buyer-${number}`}),
    totals: sku => call(`demo/sale/${sku}`),
  };
}

export function duplicatePlan(locked) {
  const orderId = `demo-${Math.random().toString(36).slice(2, 10)}`;
  return {
    ...salePlan(locked, {stock: 100, buyers: SUBMISSIONS}),
    orderId,
    limit: 1,
    path: `demo/buy?lock=${locked ? "order" : "none"}&workMs=250`,
    order: () => ({orderId, userId: "u001"}),
  };
}

// Outside demonstration mode, the order is a real one, and always takes the lock.
export function realOrderPlan() {
  const plan = duplicatePlan(true);
  return {
    ...plan,
    async start(stop) {
      const reply = await call("api/stock/default", undefined, stop);
      return {...reply, stock: reply.quantity};
    },
    path: "api/order/submit?workMs=20",
    async totals(sku, replies) {
      let sold = replies.filter(reply => reply.kind === "created").length;
      if (sold === 0) {
        // A request without a reply may have created the order.
        const order = await call(`api/order/${plan.orderId}`);
        if (order.httpStatus === 200) sold = 1;
        else if (order.code !== "order_not_found") return order;
      }
      const reply = await call(`api/stock/${sku}`);
      return {...reply, sold, left: reply.quantity};
    },
  };
}

// The service completes an order even if the browser cancels its request. So `stop` only prevents
// further requests: totals that were read before the last reply would miss orders.
async function sendAll(run, stop, onChange) {
  let sent = 0;
  async function sendInTurn() {
    while (sent < run.plan.requests && !stop.aborted) {
      const number = ++sent;
      const order = {...run.plan.order(number), sku: run.before.sku};
      const reply = await call(run.plan.path, order);
      run.replies.push({...reply, number});
      onChange();
    }
  }
  await Promise.all(Array.from({length: CONNECTIONS}, sendInTurn));
  // onChange() redraws the whole card, so calling it for each of these would freeze the page.
  while (sent < run.plan.requests) run.replies.push({kind: "notSent", number: ++sent});
}

export function newRun(plan) {
  return {plan, state: "queued", replies: []};
}

// Fills in run.before, run.replies and run.after, and calls onChange() after each step.
export async function execute(run, stop, onChange) {
  if (!stop.aborted) {
    Object.assign(run, {state: "running", time: new Date()});
    onChange();
    run.before = await run.plan.start(stop);
  }
  if (stop.aborted) {
    run.state = "canceled";
  } else {
    if (run.before.httpStatus === 200) {
      stop.onabort = () => {
        run.state = "draining";
        onChange();
      };
      await sendAll(run, stop, onChange);
      run.after = await run.plan.totals(run.before.sku, run.replies);
      stop.onabort = null;
    }
    run.state = "done";
  }
  onChange();
}
