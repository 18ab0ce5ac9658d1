- name: Check the variables
  ansible.builtin.assert:
    that:
      - pgquorum_package | length > 0
      - inventory_hostname in groups[pgquorum_group] | default([])
    fail_msg: Set pgquorum_package, and put all hosts of the cluster into the group {{ pgquorum_group }}.
    quiet: true

- name: Check the databases
  ansible.builtin.assert:
    that: pgquorum_databases | default([], true) | reject('mapping') | list | length == 0
    fail_msg: "pgquorum_databases must be a list such as [{name: shop}]."
    quiet: true

# The marker file exists from before `init` until it has succeeded, so that the next run completes an interrupted one.
- name: Find out whether this host is a member
  ansible.builtin.command:
    argv: "{{ ['sh', '-c', script, 'sh'] + pgquorum_host_options | map('string') | list }}"
  vars:
    script: |
      if [ -e /etc/pgquorum/pgquorum.yml ]; then
        if [ -e /etc/pgquorum/init-unfinished ]; then echo unfinished; else echo member; fi
        exit
      fi
      for directory in /var/lib/postgresql/*/pgquorum "$@"; do
        if [ -e "${directory#--data-dir=}/PG_VERSION" ]; then echo data; exit; fi
      done
      echo {{ 'witness' if pgquorum_witness | bool else 'new' }}
  register: pgquorum_state
  changed_when: false
  check_mode: false

# A host that is unreachable, has failed or is outside --limit has no answer, and may hold the only copy of the data.
- name: Collect the answers
  ansible.builtin.set_fact:
    pgquorum_members: "{{ answers | selectattr(1, 'eq', 'member') | map('first') | list }}"
    pgquorum_founder: >-
      {{ ((answers | selectattr(1, 'eq', 'unfinished') | list) + (answers | selectattr(1, 'eq', 'new') | list))[:1]
         | map('first') | list }}
    pgquorum_has_database: >-
      {{ not pgquorum_witness | bool and (pgquorum_state.stdout == 'member' or not ansible_check_mode) }}
    pgquorum_silent: >-
      {{ answers | rejectattr(1, 'in', ['member', 'unfinished', 'new', 'witness']) | map('first') | list }}
  vars:
    answers: >-
      {{ groups[pgquorum_group] | zip(groups[pgquorum_group] | map('extract', hostvars, ['pgquorum_state', 'stdout'])
                                      | map('default', '')) | list }}

- name: Refuse to create a cluster unless every host has answered
  ansible.builtin.fail:
    msg: >-
      No host that answered is a member, but {{ pgquorum_silent | join(', ') }} did not answer, or still has the
      data directory of one. Nothing was changed. Run the play on all hosts of the group {{ pgquorum_group }} at once;
      for such data, see runbooks/recovery.md in the manual.
  when: pgquorum_members | length == 0 and pgquorum_silent | length > 0

- name: Install
  ansible.builtin.import_tasks: install.yml

- name: Create or join
  ansible.builtin.import_tasks: member.yml

# With --check, a host that would first be set up or started cannot be asked. That change is reported already.
- name: Configure the members
  when: pgquorum_ready is not skipped or not ansible_check_mode
  block:
    - name: Virtual IP
      ansible.builtin.import_tasks: vip.yml
      when: pgquorum_vip | length > 0 and not pgquorum_witness | bool

    - name: PgBouncer
      ansible.builtin.import_tasks: pgbouncer.yml
      when: pgquorum_pgbouncer | bool and not pgquorum_witness | bool

    # Only once: after a failure of that host, the choice would fall on the next one.
    - name: Choose the host that adds networks and databases
      ansible.builtin.set_fact:
        pgquorum_candidates: >-
          {{ groups[pgquorum_group] | select('in', ansible_play_hosts) | map('extract', hostvars)
             | selectattr('pgquorum_has_database') | map(attribute='inventory_hostname') | list }}

    - name: Networks and databases
      ansible.builtin.import_tasks: clients.yml
      when: inventory_hostname == pgquorum_candidates | first | default('')

    - name: Backups
      ansible.builtin.import_tasks: backup.yml
      when: pgquorum_backup | length > 0 and inventory_hostname == pgquorum_source
