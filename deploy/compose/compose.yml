# Three members on one host, and HAProxy before them (docs/layouts/containers.md): the primary is at 127.0.0.1:5432, the
# standbys at 127.0.0.1:5433, and the dashboard at http://127.0.0.1:8008/dashboard. Clients need TLS.
# Set no CPU limit: it can get a busy primary fenced.
x-member: &member
  image: ${PGQUORUM_IMAGE:-localhost/pgquorum}
  command: [pgquorum-with-secrets, pgquorum, container]
  restart: always
  stop_grace_period: 120s
  read_only: true
  tmpfs: ["/tmp:mode=1777", "/run/postgresql:mode=1777"]
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  shm_size: 256m
  mem_limit: ${PGQUORUM_MEMORY:-1g} # shared_buffers and its relatives follow from it
  healthcheck:
    test: [CMD, pgquorum, health]
    interval: 10s
    start_period: 60s
  environment:
    PGQUORUM_MEMBERS: pg1,pg2,pg3
    PGQUORUM_SECRET_FILE: /var/lib/pgquorum-secrets/cluster
    PGQUORUM_TLS_NAMES: localhost,db
    POSTGRES_PASSWORD_FILE: /var/lib/pgquorum-secrets/password
    # These count at the first start only. Write no empty default, ":-": podman-compose 1.0 takes it for the value.
    POSTGRES_USER: ${POSTGRES_USER:-app}
    POSTGRES_PASSWORD: ${POSTGRES_PASSWORD} # by default a generated one; the file above has it in either case
    POSTGRES_DB: ${POSTGRES_DB} # by default the user's name
    PG_MAJOR: # from your environment; by default the newest

services:
  pg1:
    <<: *member
    hostname: pg1
    volumes: ["pg1:/var/lib/pgquorum", "pg1-backups:/var/lib/pgbackrest", "secrets:/var/lib/pgquorum-secrets"]
  pg2:
    <<: *member
    hostname: pg2
    volumes: ["pg2:/var/lib/pgquorum", "pg2-backups:/var/lib/pgbackrest", "secrets:/var/lib/pgquorum-secrets"]
  pg3:
    <<: *member
    hostname: pg3
    volumes: ["pg3:/var/lib/pgquorum", "pg3-backups:/var/lib/pgbackrest", "secrets:/var/lib/pgquorum-secrets"]
  db:
    image: ${PGQUORUM_IMAGE:-localhost/pgquorum}
    command: [haproxy, -W, -f, /etc/haproxy/haproxy.cfg]
    restart: always
    read_only: true
    cap_drop: [ALL]
    security_opt: [no-new-privileges]
    healthcheck:
      test: [CMD, pg_isready, --host=127.0.0.1, --username=postgres]
      interval: 10s
      start_period: 60s
    volumes: ["./haproxy.cfg:/etc/haproxy/haproxy.cfg:ro,z"]
    ports:
      - ${PGQUORUM_LISTEN:-127.0.0.1}:5432:5432
      - ${PGQUORUM_LISTEN:-127.0.0.1}:5433:5433
      - ${PGQUORUM_DASHBOARD:-127.0.0.1:8008}:8008

volumes:
  pg1:
  pg2:
  pg3:
  pg1-backups: # for `pgquorum backup setup --repository member:pg1`
  pg2-backups:
  pg3-backups:
  secrets:
