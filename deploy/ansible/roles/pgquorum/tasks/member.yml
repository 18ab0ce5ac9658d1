- name: Report that this host would create or join the cluster
  ansible.builtin.debug:
    msg: >-
      This host would {{ 'create' if pgquorum_members | length == 0 and inventory_hostname in pgquorum_founder
                         else 'join' }} the cluster.
  changed_when: true
  when: ansible_check_mode and inventory_hostname not in pgquorum_members

# `init` prints a join token, and `join` reads one, so their results stay out of the log.
- name: Create the cluster
  ansible.builtin.command:
    argv: >-
      {{ ['sh', '-ec', 'touch "$0"; pgquorum init --format json "$@"; rm "$0"', '/etc/pgquorum/init-unfinished']
         + (['--database', pgquorum_database] if pgquorum_database else [])
         + (['--vip', pgquorum_vip] if pgquorum_vip else [])
         + (pgquorum_init_options + pgquorum_host_options) | map('string') | list }}
  register: pgquorum_init
  failed_when: false
  no_log: true
  when: pgquorum_members | length == 0 and inventory_hostname in pgquorum_founder and not ansible_check_mode

- name: Report why init failed
  ansible.builtin.fail:
    msg: "{{ (pgquorum_init.stdout | from_json).error if pgquorum_init.stdout else pgquorum_init.stderr }}"
  when: pgquorum_init.rc | default(0) != 0

- name: Start the members' agents
  ansible.builtin.systemd:
    name: pgquorum
    enabled: true
    state: started
  register: pgquorum_start
  when: inventory_hostname in pgquorum_members

# With --check, a stopped agent stays stopped, and the others may not become ready without it.
- name: Wait until the members are ready
  ansible.builtin.shell: pgquorum health ready >&2 && pgquorum state initialize
  register: pgquorum_ready
  until: pgquorum_ready.rc == 0
  retries: 60
  delay: 2
  changed_when: false
  check_mode: false
  when:
    - inventory_hostname in pgquorum_members or pgquorum_init is not skipped
    - >-
      not ansible_check_mode
      or ansible_play_hosts | map('extract', hostvars, 'pgquorum_start') | select('changed') | list | length == 0

- name: Refuse members of different clusters
  ansible.builtin.fail:
    msg: These hosts belong to different clusters. See runbooks/two-primaries.md#a-second-cluster in the manual.
  when: >-
    ansible_play_hosts | intersect(pgquorum_members) | map('extract', hostvars, ['pgquorum_ready', 'stdout'])
    | select('defined') | unique | list | length > 1

- name: Choose the member that admits the others
  ansible.builtin.set_fact:
    pgquorum_source: >-
      {{ ansible_play_hosts | intersect(pgquorum_members or pgquorum_founder) | sort | first | default('') }}

- name: Stop without such a member
  ansible.builtin.fail:
    msg: No member is ready, so this host cannot join. See the errors of the other hosts.
  when: pgquorum_source | length == 0

- name: Join
  when: inventory_hostname not in pgquorum_members and pgquorum_init is skipped and not ansible_check_mode
  block:
    - name: Create a join token
      ansible.builtin.command: pgquorum token create {{ '--witness' if pgquorum_witness | bool else '' }}
      delegate_to: "{{ pgquorum_source }}"
      register: pgquorum_token
      failed_when: false
      no_log: true

    - name: Join the cluster
      ansible.builtin.command:
        argv: >-
          {{ ['sh', '-ec', 'pgquorum join --token-file - "$@"; rm -f "$0"', '/etc/pgquorum/init-unfinished']
             + pgquorum_host_options | map('string') | list }}
        stdin: "{{ pgquorum_token.stdout }}"
      register: pgquorum_join
      failed_when: false
      no_log: true
      throttle: 1
      when: pgquorum_token.rc == 0

    - name: Report why join failed
      ansible.builtin.fail:
        msg: "{{ pgquorum_join.stderr if pgquorum_token.rc == 0 else pgquorum_token.stderr }}"
      when: pgquorum_token.rc != 0 or pgquorum_join.rc != 0
