- name: Add networks and databases
  pgquorum_clients:
    networks: "{{ pgquorum_networks or [] }}"
    databases: "{{ pgquorum_databases or [] }}"
    init_options: "{{ ['--database', pgquorum_database or ''] + pgquorum_init_options }}"
