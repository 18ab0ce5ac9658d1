# One member on this host's own network (docs/deploy.md). The variables come from the file .env beside this one.
services:
  pg:
    image: ${PGQUORUM_IMAGE:-localhost/pgquorum}
    network_mode: host
    restart: always
    stop_grace_period: 120s
    read_only: true
    tmpfs: ["/tmp:mode=1777", "/run/postgresql:mode=1777"]
    cap_drop: [ALL]
    security_opt: [no-new-privileges]
    shm_size: 256m
    volumes: ["pg:/var/lib/pgquorum"]
    environment:
      PGQUORUM_NAME: ${PGQUORUM_NAME:?the name of this member}
      PGQUORUM_MEMBERS: ${PGQUORUM_MEMBERS:?all members}
      PGQUORUM_SECRET: ${PGQUORUM_SECRET:?the same on all hosts}
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?the same on all hosts}
      POSTGRES_USER: ${POSTGRES_USER:-app}
      PG_MAJOR: # from your environment; by default the newest

volumes:
  pg:
