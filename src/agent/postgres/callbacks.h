#ifndef PGQUORUM_POSTGRES_CALLBACKS_H
#define PGQUORUM_POSTGRES_CALLBACKS_H

struct pg;

struct callbacks {
    struct child *main, *reload;
};
void callbacks_run(void *ctx, const char *action, const char *role);
void callbacks_close(struct pg *pg);

#endif
