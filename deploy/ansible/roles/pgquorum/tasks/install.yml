- name: Keep Debian from creating a cluster of its own on port 5432
  ansible.builtin.lineinfile:
    path: /etc/postgresql-common/createcluster.d/pgquorum.conf
    line: create_main_cluster = false
    create: true
    mode: "0644"
  when: not pgquorum_witness | bool

- name: Install PostgreSQL and pgBackRest
  ansible.builtin.apt:
    name: "{{ ['pgbackrest'] + ([] if pgquorum_witness | bool else [pgquorum_postgresql_package]) }}"
    install_recommends: false
    cache_valid_time: 86400

- name: Copy the package
  ansible.builtin.copy:
    src: "{{ pgquorum_package }}"
    dest: /var/cache/pgquorum.deb
    mode: "0644"
  register: pgquorum_copy

# A newer package replaces the running agent, which must not happen on a majority at once.
- name: Install pgquorum
  ansible.builtin.apt:
    deb: /var/cache/pgquorum.deb
    install_recommends: false
  throttle: 1
  when: not (ansible_check_mode and pgquorum_copy is changed)
