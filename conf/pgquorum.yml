# pgquorum: configuration of one node. A patroni.yml with a raft section works too. These are the keys
# that most clusters need. Check a file with:  pgquorum validate-config FILE
#
# `pgquorum init` and `join` write their own file; this one is for a setup by hand. It holds no password: put a long
# random one into each password_file, the same on all hosts and readable only by the user that runs pgquorum.
#
# The file is the same on every host, except for `name` and the node's own addresses. Every value may also come from
# the environment (PGQUORUM_NAME, PGQUORUM_RAFT_PASSWORD, ...), which wins over the file.
# YAML 1.1: on/off/yes/no are booleans, 0640 is octal; put texts that look like numbers in quotes.

scope: main            # name of the cluster, the same on every node
name: node1            # name of this node, unique in the cluster

# Between the nodes: consensus and status, one port, encrypted.
raft:
  self_addr: 10.0.0.1:7008          # where the other nodes reach this one
  partner_addrs:                    # the others; empty for a cluster of one node
  - 10.0.0.2:7008
  - 10.0.0.3:7008
  password_file: /etc/pgquorum/raft.password   # or certificates instead:
  # certfile: /etc/pgquorum/node1.crt
  # keyfile: /etc/pgquorum/node1.key
  # cafile: /etc/pgquorum/ca.crt
  # bind_addr: 0.0.0.0:7008         # where to listen, if not at self_addr
  # data_dir: /var/lib/pgquorum/main-node1   # a few MB; best on a disk of its own
  # voter: true                     # false: a node that does not count for the majority
  # auto_bootstrap: true            # false, once the cluster exists: an emptied host never runs initdb
  # auto_reseed: false              # true: a damaged Raft log is set aside at startup, once
  # initial_primary: node1          # whose data to keep if several nodes have some at the first start

# Health checks (HAProxy), metrics (Prometheus), command line, dashboard.
restapi:
  listen: 0.0.0.0:8008
  connect_address: 10.0.0.1:8008
  authentication:                   # required for changes
    username: admin
    password_file: /etc/pgquorum/api.password
  # certfile: /etc/pgquorum/node1.crt
  # keyfile: /etc/pgquorum/node1.key
  # cafile: /etc/pgquorum/ca.crt
  # verify_client: optional         # none, optional, required
  # allowlist: [10.0.0.0/24]

# How a new cluster starts. Later changes: pgquorum edit-config
bootstrap:
  dcs:
    ttl: 3                          # seconds without the primary's host before another takes over
    loop_wait: 1
    retry_timeout: 1
    maximum_lag_on_failover: 1048576   # bytes a replica may be behind, unless it has every acknowledged commit
    # synchronous_mode: quorum      # the default: a commit waits for a standby. With off, a failover can lose commits
    # storage_timeout: 10           # a primary whose disk hangs this long hands over
    postgresql:
      use_pg_rewind: true
      use_slots: true
      parameters:
        max_connections: 100
        wal_log_hints: on
  initdb:
  - encoding: UTF8
  - data-checksums
  - auth-host: scram-sha-256        # PostgreSQL 12 and 13 would store MD5 passwords, which pg_hba below refuses

postgresql:
  listen: 0.0.0.0:5432
  connect_address: 10.0.0.1:5432
  data_dir: /var/lib/postgresql/main
  # bin_dir: /usr/lib/postgresql/15/bin   # if not found in PATH
  # config_dir: /etc/postgresql/main      # default: data_dir
  authentication:
    superuser:
      username: postgres
      password_file: /etc/pgquorum/superuser.password
    replication:
      username: replicator
      password_file: /etc/pgquorum/replication.password
    # rewind:                       # default: the superuser
    #   username: rewind_user
    #   password_file: /etc/pgquorum/rewind.password
  pg_hba:                           # the whole of pg_hba.conf
  - local all all peer
  - host all all 127.0.0.1/32 scram-sha-256
  - host replication replicator 127.0.0.1/32 scram-sha-256
  - host replication replicator 10.0.0.0/24 scram-sha-256
  - host all all 10.0.0.0/24 scram-sha-256
  # parameters:                     # of this node only; the cluster's are in the dynamic configuration
  #   shared_buffers: 1GB
  # callbacks:
  #   on_role_change: /etc/pgquorum/on_role_change.sh

# vip:                    # an address that follows the primary: docs/connect/address.md#a-virtual-ip
#   address: 10.0.0.100/24

tags: {}
# nofailover: true        # never primary
# noloadbalance: true     # /replica answers 503
# failover_priority: 1    # among equals the highest wins

log:
  level: INFO             # DEBUG, INFO, WARNING, ERROR, CRITICAL
  # type: json            # plain, json
  # dir: /var/log/pgquorum   # default: standard error (the journal)
