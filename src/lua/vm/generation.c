/*
 * Frees what a run has made as soon as it ends, while that is still in the processor's caches.
 *
 * All that outlives a run is read-only, so no older object can refer to one of the run's, and nothing has to be marked.
 * Lua links new objects at the head of `rootgc`, and `note_string` lists the new strings. A run that makes too many of
 * those, or collects garbage itself, is left to Lua's collector.
 */

void sandbox_begin_generation(lua_State *L) {
  G(L)->generation.newest_old = G(L)->rootgc;
  G(L)->generation.string_count = 0;
}

static void free_string(lua_State *L, GCObject *string) {
  GCObject **link = &G(L)->strt.hash[lmod(string->gch.identity, G(L)->strt.size)];
  while (*link != string) link = &(*link)->gch.next;
  *link = string->gch.next;
  freeobj(L, string);
}

/* Forgets the values that were kept after the first `kept`. Frees the run's objects if that is to be done at once. */
void sandbox_end_generation(lua_State *L, int kept, int frees) {
  global_State *g = G(L);
  GCObject *newest_old = g->generation.newest_old;
  g->generation.newest_old = NULL;
  sandbox_forget(L, kept);
  if (!newest_old || !frees) return;
  /* Freeing a coroutine closes its upvalues, which puts them at the head of the list. */
  while (g->rootgc != newest_old) {
    GCObject *object = g->rootgc;
    g->rootgc = object->gch.next;
    freeobj(L, object);
  }
  while (g->generation.string_count > 0) free_string(L, g->generation.strings[--g->generation.string_count]);
}
