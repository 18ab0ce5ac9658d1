# The .deb, on the machine that runs Ansible. Required.
pgquorum_package: ""
# The inventory group that lists all hosts of this cluster, and no others.
pgquorum_group: pgquorum
# Name a version, such as postgresql-17, so that a host that is reinstalled later gets the same one.
pgquorum_postgresql_package: postgresql

# For each host, read when it is set up.
pgquorum_witness: false
pgquorum_host_options: []  # for `init` and `join`, such as [--address, 10.0.0.1, --memory, 8GB]

# Read when the cluster is created; --allow and --database also later.
pgquorum_init_options: []  # such as [--scope, shop, --strict]

# Every run adds what the cluster lacks of these. What you take out of them is not removed or dropped.
# A new role's password is in /etc/pgquorum/database-ROLE.password on the first database host of the run.
pgquorum_database: ""  # also the name of its owner
pgquorum_databases: []  # more of them, such as [{name: shop}, {name: crm, owner: sales, read_only_user: reports}]
pgquorum_networks: []  # from which clients may log in besides the members' subnet, such as [10.1.0.0/16]

# These can be added or changed later. An empty value leaves the cluster as it is.
pgquorum_vip: ""  # such as 10.0.0.100/24
pgquorum_pgbouncer: false
pgquorum_backup: {}  # options of `backup setup`, such as {repository: /mnt/backup, keep: 14d, full_every: 7d}

# Read when a host gets PgBouncer: session or transaction. Empty means as on the other hosts, or session.
pgquorum_pool_mode: ""

# Read whenever pgquorum_backup has changed. Keep them in Ansible Vault.
pgquorum_s3_key: ""
pgquorum_s3_secret: ""
pgquorum_backup_passphrase: ""  # encrypts a new repository

# For patch.yml.
pgquorum_reboot: required  # if an update asks for it; or always, or never
pgquorum_reboot_force: false  # also in a cluster that can never spare a member, where writes may stop meanwhile
