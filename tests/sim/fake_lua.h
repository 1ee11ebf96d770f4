/* Lua scripting for the fake Redis. As in Redis, a failed script is not rolled back. */
#ifndef SIM_FAKE_LUA_H
#define SIM_FAKE_LUA_H

#include "fake_db.h"

struct fr_lua;

struct fr_lua *fr_lua_new(void);
void fr_lua_free(struct fr_lua *lua);

/* Compiles a script and returns its reference. On failure, writes to @out and returns -1. */
int fr_lua_load(struct fr_lua *lua, const struct fr_bytes *text, const char *sha,
                struct fr_out *out);

/*
 * Runs script @ref with the EVAL or EVALSHA arguments in @call and replies to @call->out. The
 * caller has validated @n_keys.
 */
void fr_lua_run(struct fr_lua *lua, int ref, const char *sha, struct fr_call *call, size_t n_keys);

#endif
