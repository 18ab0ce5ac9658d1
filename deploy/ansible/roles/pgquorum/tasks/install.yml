- name: Keep Debian from creating a cluster of its own on port 5432
  ansible.builtin.lineinfile:
    path: /etc/postgresql-common/createcluster.d/pgquorum.conf
    line: create_main_cluster = false
    create: true
    mode: "0644"
  when: not pgquorum_witness | bool

# With --check, this fails on a bare host that lacks python3-apt or the package lists. A real run gets both.
- name: Install PostgreSQL and pgBackRest
  ansible.builtin.apt:
    name: "{{ ['pgbackrest'] + ([] if pgquorum_witness | bool else [pgquorum_postgresql_package]) }}"
    install_recommends: false
    cache_valid_time: 86400
  register: pgquorum_apt
  changed_when: pgquorum_apt is changed or (ansible_check_mode and pgquorum_apt is failed)
  failed_when: pgquorum_apt is failed and not ansible_check_mode

- name: Copy the package
  ansible.builtin.copy:
    src: "{{ pgquorum_package }}"
    dest: /var/cache/pgquorum.deb
    mode: "0644"
  register: pgquorum_copy

# A newer package replaces the running agent, which must not happen on a majority at once. Beside a member that is too
# old, the package refuses, and this task fails with its message (docs/upgrade/updates.md#from-an-older-release).
- name: Install pgquorum
  ansible.builtin.apt:
    deb: /var/cache/pgquorum.deb
    install_recommends: false
  throttle: 1
  when: not (ansible_check_mode and (pgquorum_copy is changed or pgquorum_apt is changed))
