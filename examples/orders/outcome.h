/* The ways in which a request can end. */
#ifndef ORDERS_OUTCOME_H
#define ORDERS_OUTCOME_H

enum outcome {
    SUCCESS,
    DUPLICATE,
    BAD_JSON,
    BAD_FIELD,
    DEMO_DISABLED,
    NOT_FOUND,
    ORDER_NOT_FOUND,
    SKU_NOT_FOUND,
    METHOD_NOT_ALLOWED,
    ORDER_IN_PROGRESS,
    SALE_BUSY,
    ORDER_CONFLICT,
    OUT_OF_STOCK,
    SKU_UNKNOWN,
    UNSUPPORTED_MEDIA_TYPE,
    TOO_MANY_WAITING,
    CLIENT_GONE,
    LOCK_UNAVAILABLE,
    DATABASE_UNAVAILABLE,
    OUTCOME_UNKNOWN,
    LOCK_LOST,
    MAX_HOLD_REACHED,
    STALE_TOKEN,
    SHUTTING_DOWN,
    OVERLOADED,
    N_OUTCOMES
};

extern const struct outcome_info {
    unsigned status;  /* HTTP status */
    const char *code; /* stable name in replies, logs and metrics */
    const char *english, *chinese;
} outcomes[N_OUTCOMES];

/* Returns the Chinese message, unless the Accept-Language header (or NULL) prefers English. */
const char *outcome_message(enum outcome outcome, const char *accept_language);

#endif
