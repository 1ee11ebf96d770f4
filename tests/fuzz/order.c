/* Fuzzes order bodies. An accepted order survives a round trip, and a rejected field is named. */
#include "../../examples/orders/order.h"
#include "fuzz.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct order order, again;
    json_auto_t *problem = json_object();
    enum outcome outcome = order_parse((const char *)data, len, &order, problem);

    if (outcome != SUCCESS) {
        FUZZ_CHECK(outcome == BAD_JSON || json_object_size(problem) == 2);
        return 0;
    }
    json_auto_t *json = order_to_json(&order);
    char *text = json_dumps(json, 0);

    FUZZ_CHECK(order.quantity >= 1 && order.quantity <= 1000);
    FUZZ_CHECK(text != NULL && order_parse(text, strlen(text), &again, problem) == SUCCESS);
    FUZZ_CHECK(strcmp(again.id, order.id) == 0 && strcmp(again.user_id, order.user_id) == 0 &&
               strcmp(again.sku, order.sku) == 0 && again.quantity == order.quantity);
    free(text);
    return 0;
}
