#ifndef PGQUORUM_LIMITS_H
#define PGQUORUM_LIMITS_H

/* Bounds shared by every module; sizes of texts include the NUL. */
enum {
    NAME_LEN = 64,         /* node names, scope, slot names */
    ADDR_LEN = 256,        /* "host:port" */
    REASON_LEN = 256,      /* reasons and rejection texts */
    URL_LEN = 320,
    MEMBERS_MAX = 32,      /* records of members, alive or gone */
    VOTERS_MAX = 15,
    PROMOTED_VOTERS_MAX = 7, /* a node that joins becomes a voter only below this */
    REMOVED_MAX = 64,      /* removed and replaced nodes remembered */
    SLOTS_MAX = 128,       /* declared ones, and entries of a list in the replicated state */
    SERVER_SLOTS_MAX = SLOTS_MAX + MEMBERS_MAX, /* with those of the members */
    HISTORY_MAX = 1024,    /* lines kept in the replicated state */
    CONFIG_LEN_MAX = 65536,/* dynamic configuration, bytes of JSON */
    CONFIG_VERSIONS = 20,  /* old configurations kept */
    COMMAND_LEN_MAX = CONFIG_LEN_MAX + 4096,
    PROPOSALS_KEPT = 64,   /* outcomes remembered per node */
    FRAME_LEN_MAX = 8 << 20,
};

#define PATRONI_VERSION "5.0.0" /* whose interfaces are kept; what we say when asked for Patroni's version */
enum { PORT_LEN = 16 };

#endif
