"""The commands and routes that are not timed here, by the reason."""

REASONS = {
    "timed by tests/bench/upgrade": ["upgrade"],
    "needs an upgrade in progress, as in tests/bench/upgrade": ["upgrade finish", "upgrade rollback", "upgrade cancel"],
    "timed by tests/bench/reboot": ["reboot"],
    "its pause of writes is timed by tests/bench/backup --by-hand": ["restore switch"],
    "deletes a data directory, as `restore cancel` does": ["restore finish"],
    "takes the steps of `restore switch`, with the former data": ["restore undo"],
    "changes one setting after a restore's switch": ["restore allow-jobs"],
    "its time is that of the step that it interrupts": ["procedure cancel", "DELETE /procedures"],
    "differs from `notify command` only by the receiver's time": ["notify url", "notify heartbeat", "notify mail"],
    "changes a host's addresses; tests/bench/vip times the move": ["vip set", "vip remove"],
    "installs a package and a service on the host": ["pgbouncer setup"],
    "is a `join` and then a `remove`": ["replace", "POST /replace", "DELETE /replace"],
    "is `remove` for this host": ["leave"],
    "is a step of `takeover`": ["recover", "POST /takeover"],
    "works on one small file of a stopped member": ["raft restore", "raft reseed"],
    "is `run` without PostgreSQL": ["witness"],
    "needs a second cluster": ["demote-cluster", "promote-cluster"],
    "needs a running Patroni": ["migrate"],
    "needs a container as its host": ["container", "container scale", "container new-secret"],
    "is timed as a part of `remove`": ["DELETE /members"],
    "is timed as a part of `reinit`": ["POST /reinitialize"],
    "is timed as a part of `rotate`": ["POST /secrets"],
    "is timed as a part of `reserve release`": ["POST /reserve"],
    "is timed as a part of `backup now`, `scrub` and `restore cancel`": ["POST /procedures", "PATCH /procedures"],
    "is `PUT /config` with no settings, which would break the cluster": ["DELETE /config"],
    "answers only while commits wait for a lost standby": ["POST /one-disk"],
    "answers only in failsafe mode": ["GET /failsafe", "POST /failsafe"],
}

EXCUSED = {name: reason for reason, names in REASONS.items() for name in names}
