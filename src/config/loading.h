#ifndef PGQUORUM_CONFIG_LOADING_H
#define PGQUORUM_CONFIG_LOADING_H

#include "config_keys.h"

/* The state of one config_load(), and its steps. */

enum { REPORT_LEN_MAX = 1 << 18, PATH_LEN = 1024, WORDS_LEN = 512, PEER_PORT = 7008 };

struct loading {
    enum config_use use;
    struct config_source source;
    struct config *config;
    struct config_report *report;
    unsigned dcs_errors_nr; /* below bootstrap.dcs */
    bool out_of_memory;
};

/* config_load() runs these steps in this order. Those with a result return 0 or ERR_NOMEM. */
int config_convert_legacy(struct loading *l);
int config_apply_managed(struct loading *l);
void config_walk(struct loading *l);
void config_check_keys(struct loading *l);
void config_check_pgbouncer(struct loading *l);
int config_derive(struct loading *l);
void config_check_connect_address(struct loading *l, const char *path, const char *address);
void config_check_vip(struct loading *l); /* also fills config->vip.parsed */

/* A problem makes the configuration unusable, except for the CLI, which needs little of it. A remark is a warning. */
void config_problem(struct loading *l, const char *path, const char *fmt, ...) __attribute__((format(printf, 3, 4)));
#define config_remark(l, path, ...) \
    config_warning((l)->report, config_source_place(&(l)->source, path), path, __VA_ARGS__)
const char *config_expected(const struct config_key *key, char words[WORDS_LEN]);
/* The value at a dotted path; NULL if it is absent or null. */
json_t *config_value(const struct loading *l, const char *path);
json_t *document_value(const json_t *section, const char *key); /* the same in any document */
/* Takes the value, and adds the sections that it needs; null removes the key. */
void document_put(json_t *section, const char *key, json_t *value);

/* The first host of "host[,host...]:port". */
void config_first_host(const char *address, char host[ADDR_LEN], int *ret_port);
bool host_is_wildcard(const char *host);
bool host_is_loopback(const char *host);
bool address_is_loopback(const char *address);

#endif
