- name: Set up PgBouncer
  ansible.builtin.command:
    argv: "{{ ['pgquorum', 'pgbouncer', 'setup', '--format', 'json']
              + (['--pool-mode', pgquorum_pool_mode] if pgquorum_pool_mode else []) }}"
  register: pgquorum_pooler
  changed_when: pgquorum_pooler.rc == 0 and (pgquorum_pooler.stdout | from_json).changed
  when: not ansible_check_mode

- name: Report that PgBouncer would be set up or started
  ansible.builtin.shell: >-
    grep -q '^pgbouncer:' /etc/pgquorum/pgquorum.yml && grep -q /pgbouncer-settings.ini /etc/pgbouncer/pgbouncer.ini
    && systemctl is-active pgbouncer
  register: pgquorum_pooler_runs
  changed_when: pgquorum_pooler_runs.rc != 0
  failed_when: false
  check_mode: false
  when: ansible_check_mode
