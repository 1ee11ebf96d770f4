/* Looks up a data command of the in-memory Redis. */
#include "fake_db.h"

bool fr_arity_ok(const struct fr_command *command, size_t argc)
{
    return command->arity > 0 ? argc == (size_t)command->arity : argc >= (size_t)-command->arity;
}

const struct fr_command *fr_find_command(const struct fr_bytes *name)
{
    static const struct fr_command *const tables[] = { fr_key_commands, fr_hash_commands,
                                                       fr_zset_commands };

    for (size_t t = 0; t < 3; t++)
        for (const struct fr_command *c = tables[t]; c->name != NULL; c++)
            if (fr_is(name, c->name))
                return c;
    return NULL;
}
