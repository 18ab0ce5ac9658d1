- name: Add networks and databases
  pgquorum_clients:
    networks: "{{ pgquorum_networks or [] }}"
    databases: "{{ pgquorum_databases or [] }}"
    init_options: "{{ ['--database', pgquorum_database or ''] + pgquorum_init_options }}"
  register: pgquorum_clients

- name: Refuse a package that cannot add them
  ansible.builtin.fail:
    msg: pgquorum_networks and pgquorum_databases need pgquorum 0.5.0 or later. Name a newer pgquorum_package.
  when:
    - not pgquorum_clients.supported
    - (pgquorum_networks or pgquorum_databases or []) | length > 0
    - not (ansible_check_mode and pgquorum_copy is changed)
