/* Maps requests to handlers, and their outcomes to replies. */
#include "routes.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include "db/orders.h"
#include "demo.h"
#include "metrics.h"
#include "submit.h"
#include "support/log.h"

#define SUBMIT_WORK_MAX_MS 50
#define SALE_WORK_MAX_MS 1000
#define SALE_STOCK_MAX 1000000
#define DEMO_PATH "/demo/"

extern const struct http_file static_files[];

struct call {
    struct http_request *request;
    char request_id[65];
    char parameter[ID_SIZE]; /* the id at the end of the path */
    json_t *reply;           /* an object that the handler fills */
};

/* Does nothing if @text is NULL. */
static void reply_set(struct call *call, const char *name, const char *text)
{
    json_object_set_new(call->reply, name, json_string(text));
}

static void reply_describe(struct app *app, struct call *call, enum outcome outcome)
{
    reply_set(call, "message",
              outcome_message(outcome, http_header(call->request, "Accept-Language")));
    reply_set(call, "servedBy", app->settings.instance);
    reply_set(call, "requestId", call->request_id);
}

/* Accepts application/json, text/json and application/NAME+json, with any parameters. */
static bool is_json(const char *type)
{
    size_t len = type == NULL ? 0 : strcspn(type, "; \t");

    return len > 5 && strchr("/+", type[len - 5]) != NULL &&
           strncasecmp(type + len - 4, "json", 4) == 0;
}

static enum outcome reject_number(struct call *call, const char *name, int max)
{
    reply_set(call, "field", name);
    json_object_set_new(call->reply, "detail",
                        json_sprintf("%s must be an integer from 0 to %d", name, max));
    return BAD_FIELD;
}

static unsigned long long random_id(void)
{
    unsigned long long id = 0;

    (void)!getrandom(&id, sizeof id, 0);
    return id;
}

static enum outcome read_submission(struct app *app, struct call *call, int work_max_ms,
                                    struct submission *s)
{
    struct http_request *request = call->request;
    const char *demo_work = http_query(request, "workMs");
    int demo_work_ms = 0;

    *s = (struct submission){ .request_id = call->request_id,
                              .socket = request->socket,
                              .received_us = unix_time_us() };
    if (!is_json(http_header(request, "Content-Type")))
        return UNSUPPORTED_MEDIA_TYPE;
    if (demo_work != NULL && !parse_int(demo_work, 0, work_max_ms, &demo_work_ms))
        return reject_number(call, "workMs", work_max_ms);
    s->work_ms = app->settings.work_ms + demo_work_ms;
    enum outcome outcome = order_parse(request->body, request->body_len, &s->order, call->reply);
    (void)snprintf(s->order.instance, sizeof s->order.instance, "%s", app->settings.instance);
    (void)snprintf(s->lock_name, sizeof s->lock_name, LOCK_PREFIX "%s", s->order.id);
    return outcome;
}

static enum outcome reply_submission(struct app *app, struct call *call, const struct submission *s,
                                     enum outcome outcome)
{
    if (outcome == SUCCESS || outcome == DUPLICATE) {
        reply_describe(app, call, outcome);
        json_object_set_new(call->reply, "duplicate", json_boolean(outcome == DUPLICATE));
    }
    reply_set(call, "orderId", s->order.id);
    if (s->lock_error != 0) {
        enum pawl_class kind = pawl_result_class(s->lock_error);

        reply_set(call, "detail", pawl_strerror(s->lock_error));
        reply_set(call, "lockError", pawl_result_name(s->lock_error));
        json_object_set_new(
            call->reply, "storeUnreachable",
            json_boolean(kind == PAWL_CLASS_UNAVAILABLE || kind == PAWL_CLASS_INDETERMINATE));
    }
    if (s->enter_us != 0)
        json_object_set_new(call->reply, "section",
                            json_pack("{sI sI sI sI}", "token", (json_int_t)s->token, "receivedUs",
                                      (json_int_t)s->received_us, "enterUs",
                                      (json_int_t)s->enter_us, "leaveUs", (json_int_t)s->leave_us));
    return outcome;
}

static enum outcome post_submit(struct app *app, struct call *call)
{
    struct submission s;
    enum outcome outcome = read_submission(app, call, SUBMIT_WORK_MAX_MS, &s);

    if (outcome != SUCCESS)
        return outcome;
    outcome = app->settings.no_lock ? submit_order_without_lock(app, &s) : submit_order(app, &s);
    if (s.leave_us - s.enter_us > (int64_t)app->settings.expected_hold_ms * 1000)
        app->n_slow_holds++;

    /* A client that retries after a lost reply must learn that its order exists, or it would order
     * again under a new id. Orders never change, so reading one needs no lock. */
    if (outcome == ORDER_IN_PROGRESS || outcome == LOCK_UNAVAILABLE ||
        outcome == DATABASE_UNAVAILABLE) {
        enum outcome found = db_find_duplicate(app->db, &s.order);
        if (found == DUPLICATE || found == ORDER_CONFLICT) {
            reply_set(call, "foundAfter", outcomes[outcome].code);
            outcome = found;
        }
    }
    if (outcome == SUCCESS || outcome == DUPLICATE)
        json_object_update_new(call->reply, order_to_json(&s.order));
    return reply_submission(app, call, &s, outcome);
}

static enum outcome get_order(struct app *app, struct call *call)
{
    struct order order;
    enum outcome outcome = db_get_order(app->db, call->parameter, &order);

    if (outcome == SUCCESS)
        json_object_update_new(call->reply, order_to_json(&order));
    return outcome;
}

static enum outcome get_stock(struct app *app, struct call *call)
{
    int64_t quantity;
    enum outcome outcome = db_get_stock(app->db, call->parameter, &quantity);

    if (outcome == SUCCESS) {
        reply_set(call, "sku", call->parameter);
        json_object_set_new(call->reply, "quantity", json_integer(quantity));
    }
    return outcome;
}

static enum outcome get_health(struct app *app, struct call *call)
{
    (void)app;
    reply_set(call, "status", "alive");
    return SUCCESS;
}

/* Takes a real lock: a store can be reachable and still reject writes. No order has an empty id. */
static enum outcome get_readiness(struct app *app, struct call *call)
{
    struct pawl_lock_options options = { PAWL_SIZE, .wait_ms = PAWL_NO_WAIT };
    PAWL_SCOPED struct pawl_lock *lock = NULL;

    if (app->stopping)
        return SHUTTING_DOWN;
    int rc = pawl_lock_acquire(app->pawl, LOCK_PREFIX, &options, &lock);
    if (rc < 0 && rc != PAWL_EBUSY) { /* busy is fine: another probe is running */
        reply_set(call, "detail", pawl_error_detail());
        reply_set(call, "lockError", pawl_result_name(rc));
        return LOCK_UNAVAILABLE;
    }
    reply_set(call, "status", "ready");
    return db_probe(app->db);
}

static enum outcome get_metrics(struct app *app, struct call *call)
{
    char *text = metrics_format(app);

    if (text == NULL)
        return OVERLOADED;
    http_reply(call->request, 200, "text/plain; version=0.0.4; charset=utf-8", text, strlen(text));
    free(text);
    return SUCCESS;
}

static enum outcome get_mode(struct app *app, struct call *call)
{
    json_object_set_new(call->reply, "demo", json_boolean(app->settings.demo));
    return SUCCESS;
}

static enum outcome get_sale(struct app *app, struct call *call)
{
    struct sale sale;
    enum outcome outcome = db_sale_get(app->db, call->parameter, &sale);

    if (outcome == SUCCESS)
        json_object_update_new(call->reply,
                               json_pack("{ss sI sI sI}", "sku", call->parameter, "stock",
                                         (json_int_t)sale.stock, "sold", (json_int_t)sale.sold,
                                         "left", (json_int_t)sale.left));
    return outcome;
}

/* Each sale gets a new SKU, so that visitors do not disturb each other. */
static enum outcome post_sale(struct app *app, struct call *call)
{
    if (!is_json(http_header(call->request, "Content-Type")))
        return UNSUPPORTED_MEDIA_TYPE;
    json_auto_t *body = json_loadb(call->request->body, call->request->body_len, 0, NULL);
    if (!json_is_object(body))
        return BAD_JSON;
    const json_t *field = json_object_get(body, "stock");
    json_int_t stock = json_is_integer(field) ? json_integer_value(field) : -1;
    if (stock < 0 || stock > SALE_STOCK_MAX)
        return reject_number(call, "stock", SALE_STOCK_MAX);

    (void)snprintf(call->parameter, sizeof call->parameter, "%016llx", random_id());
    enum outcome outcome = db_sale_create(app->db, call->parameter, stock);
    return outcome == SUCCESS ? get_sale(app, call) : outcome;
}

static enum outcome post_buy(struct app *app, struct call *call)
{
    static const char *const names[N_DEMO_LOCKS] = {
        [DEMO_LOCK_NONE] = "none", [DEMO_LOCK_ORDER] = "order", [DEMO_LOCK_STOCK] = "stock"
    };
    const char *name = http_query(call->request, "lock");
    struct submission s;
    enum outcome outcome = read_submission(app, call, SALE_WORK_MAX_MS, &s);

    if (outcome != SUCCESS)
        return outcome;
    for (enum demo_lock kind = 0; name != NULL && kind < N_DEMO_LOCKS; kind++)
        if (strcmp(name, names[kind]) == 0)
            return reply_submission(app, call, &s, demo_buy(app, &s, kind));
    reply_set(call, "field", "lock");
    reply_set(call, "detail", "lock must be none, order or stock");
    return BAD_FIELD;
}

static const struct route {
    const char *method;
    const char *path; /* if it ends with '/', a parameter follows */
    enum outcome (*handler)(struct app *app, struct call *call);
    bool limited; /* counts toward --max-requests */
} routes[] = {
    { "POST", "/api/order/submit", post_submit, true },
    { "GET", "/api/order/", get_order, true },
    { "GET", "/api/stock/", get_stock, true },
    { "GET", "/healthz", get_health, false },
    { "GET", "/readyz", get_readiness, false },
    { "GET", "/metrics", get_metrics, false },
    { "GET", "/mode", get_mode, false },
    { "POST", DEMO_PATH "sale", post_sale, true },
    { "GET", DEMO_PATH "sale/", get_sale, true },
    { "POST", DEMO_PATH "buy", post_buy, true },
};

/* Like ASP.NET Core, ignores letter case and a trailing slash. */
static const struct route *find_route(const char *path, char parameter[ID_SIZE])
{
    size_t len = strlen(path);

    len -= len > 0 && path[len - 1] == '/';
    for (size_t i = 0; i < sizeof routes / sizeof routes[0]; i++) {
        size_t n = strlen(routes[i].path);

        if (len >= n && strncasecmp(path, routes[i].path, n) == 0 &&
            (path[n - 1] == '/' ? id_copy(parameter, path + n, len - n) : len == n))
            return &routes[i];
    }
    return NULL;
}

static enum outcome run_route(struct app *app, struct call *call, const struct route *route)
{
    enum outcome outcome = OVERLOADED;

    if (!app->settings.demo && strncmp(route->path, DEMO_PATH, strlen(DEMO_PATH)) == 0)
        return DEMO_DISABLED;
    if (strcmp(call->request->method, route->method) != 0)
        return METHOD_NOT_ALLOWED;
    if (!route->limited)
        return route->handler(app, call);
    if (++app->n_requests <= (unsigned)app->settings.max_requests)
        outcome = app->stopping ? SHUTTING_DOWN : route->handler(app, call);
    app->n_requests--;
    if (route->handler == post_submit)
        app->n_submits[outcome]++;
    return outcome;
}

/* Uses the W3C trace id, or else X-Request-Id, or else a random id. */
static void choose_request_id(struct call *call)
{
    const char *trace = http_header(call->request, "traceparent");
    const char *given = http_header(call->request, "X-Request-Id");

    if (trace != NULL && sscanf(trace, "%*2[0-9a-f]-%32[0-9a-f]", call->request_id) == 1)
        return;
    if (given != NULL && sscanf(given, "%64[" NAME_CHARACTERS "]", call->request_id) == 1)
        return;
    (void)snprintf(call->request_id, sizeof call->request_id, "%016llx", random_id());
}

void handle_request(void *arg, struct http_request *request)
{
    if (http_reply_file(request, static_files))
        return;

    struct app *app = arg;
    json_auto_t *reply = json_object();
    struct call call = { .request = request, .reply = reply };
    choose_request_id(&call);

    const struct route *route = find_route(request->path, call.parameter);
    enum outcome outcome = route == NULL ? NOT_FOUND : run_route(app, &call, route);
    const struct outcome_info *info = &outcomes[outcome];

    if (info->status != 200) { /* RFC 9457 */
        reply_describe(app, &call, outcome);
        json_object_update_new(
            reply, json_pack("{ss+ ss si ss}", "type", "urn:pawl-orders:", info->code, "title",
                             info->english, "status", (int)info->status, "code", info->code));
    }
    if (json_object_size(reply) > 0)
        http_reply_json(request, info->status, json_incref(reply));
    http_reply_header(request, "X-Request-Id", call.request_id);
    if (outcome == METHOD_NOT_ALLOWED)
        http_reply_header(request, "Allow", route->method);
    if (info->status == 503 || outcome == ORDER_IN_PROGRESS || outcome == SALE_BUSY ||
        outcome == TOO_MANY_WAITING)
        http_reply_header(request, "Retry-After", "1");
    /* The instances share one port, and a connection stays with the instance that accepted it.
     * Close the connection, so that a retry after an overload can reach another instance, and so
     * that the requests of the demo page, which have workMs, are spread over all instances. */
    if (outcome == OVERLOADED || http_query(request, "workMs") != NULL)
        http_reply_header(request, "Connection", "close");
}
