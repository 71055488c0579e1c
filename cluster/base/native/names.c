/* A small set of strings, for detecting duplicates. */

#include "snapshots.h"

static uint32_t hash_of(const Entry *entry)
{
    uint32_t hash = 2166136261u;
    if (!entry->text)
        return (uint32_t)((uint64_t)entry->number * 0x9E3779B97F4A7C15u >> 32);
    for (size_t index = 0; index < entry->length; index++)
        hash = (hash ^ entry->text[index]) * 16777619u;
    return hash ^ hash >> 15;
}

void clear_names(Names *names)
{
    names->count = 0;
    memset(names->table, 0, sizeof names->table);
}

int add_name(Names *names, const Entry *name)
{
    if (names->count == MOST_NAMES)
        return 0;
    size_t place = hash_of(name) % NAME_PLACES;
    for (; names->table[place]; place = (place + 1) % NAME_PLACES) {
        const Entry *other = &names->names[names->table[place] - 1];
        if (name->text ? other->text && other->length == name->length && !memcmp(other->text, name->text, name->length)
                       : !other->text && other->number == name->number)
            return 0;
    }
    names->names[names->count++] = *name;
    names->table[place] = (uint16_t)names->count;
    return 1;
}
