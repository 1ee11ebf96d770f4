/* The status, code and messages of each outcome. */
#include "outcome.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

const struct outcome_info outcomes[N_OUTCOMES] = {
    [SUCCESS] = { 200, "created", "Order submitted", "提交成功" },
    [DUPLICATE] = { 200, "duplicate", "Order submitted", "提交成功" },
    [BAD_JSON] = { 400, "bad_json", "The body is not a JSON object.", "请求体不是 JSON 对象" },
    [BAD_FIELD] = { 400, "bad_field", "A field is missing or wrong.", "字段缺失或取值不合法" },
    [DEMO_DISABLED] = { 403, "demo_disabled",
                        "This service is not in demonstration mode, which ./dev run turns on.",
                        "本服务未开启演示模式，演示模式由 ./dev run 开启" },
    [NOT_FOUND] = { 404, "not_found", "This path does not exist.", "路径不存在" },
    [ORDER_NOT_FOUND] = { 404, "order_not_found", "There is no such order.", "订单不存在" },
    [SKU_NOT_FOUND] = { 404, "sku_not_found", "There is no such SKU.", "商品不存在" },
    [METHOD_NOT_ALLOWED] = { 405, "method_not_allowed", "This path does not allow this method.",
                             "该路径不支持此请求方法" },
    [ORDER_IN_PROGRESS] = { 409, "order_in_progress",
                            "This order is being processed; please do not submit it again.",
                            "当前订单正在处理中，请勿重复提交" },
    [SALE_BUSY] = { 409, "sale_busy", "Other buyers held the lock for the whole wait timeout.",
                    "等待超时，锁一直被其他买家持有" },
    [ORDER_CONFLICT] = { 409, "order_conflict",
                         "This order id is already used by another user or with other content.",
                         "订单号已被使用，用户或内容不一致" },
    [OUT_OF_STOCK] = { 409, "out_of_stock", "There is not enough stock.", "库存不足" },
    [SKU_UNKNOWN] = { 409, "sku_unknown", "This SKU is not sold here.", "商品不存在，无法下单" },
    [UNSUPPORTED_MEDIA_TYPE] = { 415, "unsupported_media_type",
                                 "The body must be application/json.",
                                 "请求体必须为 application/json" },
    [TOO_MANY_WAITING] = { 429, "too_many_waiting", "Too many requests are waiting for this order.",
                           "等待处理该订单的请求过多" },
    [CLIENT_GONE] = { 499, "client_gone", "The client disconnected.", "客户端已断开" },
    [LOCK_UNAVAILABLE] = { 503, "lock_unavailable",
                           "The lock store is unavailable; this request made no order.",
                           "锁服务不可用，本次请求未生成订单" },
    [DATABASE_UNAVAILABLE] = { 503, "database_unavailable",
                               "The database is unavailable; this request made no order.",
                               "数据库不可用，本次请求未生成订单" },
    [OUTCOME_UNKNOWN] = { 503, "outcome_unknown",
                          "The order may have been created; please submit it again unchanged.",
                          "无法确认订单是否已生成，请用相同内容重新提交" },
    [LOCK_LOST] = { 503, "lock_lost", "The lock was lost; this request made no order.",
                    "处理过程中锁已失效，本次请求未生成订单" },
    [MAX_HOLD_REACHED] = { 503, "max_hold_reached",
                           "The maximum hold time was reached; this request made no order.",
                           "处理超过锁的最长持有时间，本次请求未生成订单" },
    [STALE_TOKEN] = { 503, "stale_token",
                      "The database rejected a stale fencing token; nothing was written.",
                      "数据库已拒绝过期的令牌，未写入数据" },
    [SHUTTING_DOWN] = { 503, "shutting_down", "This instance is shutting down; please try again.",
                        "服务实例正在停止，请重试" },
    [OVERLOADED] = { 503, "overloaded", "This instance is at its limit; please try again.",
                     "服务繁忙，请稍后重试" },
};

const char *outcome_message(enum outcome outcome, const char *accept_language)
{
    const char *message = outcomes[outcome].chinese;
    double best = 0;

    /* For example "fr, en-US;q=0.8, zh;q=0.5". */
    for (const char *p = accept_language; p != NULL; p = strchr(p, ',')) {
        p += strspn(p, ", \t");
        const char *equals = memchr(p, '=', strcspn(p, ","));
        double weight = equals == NULL ? 1 : strtod(equals + 1, NULL);
        int english = strncasecmp(p, "en", 2) == 0;

        if ((english || strncasecmp(p, "zh", 2) == 0) && !isalpha((unsigned char)p[2]) &&
            weight > best) {
            message = english ? outcomes[outcome].english : outcomes[outcome].chinese;
            best = weight;
        }
    }
    return message;
}
