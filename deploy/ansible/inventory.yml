# roles/pgquorum/defaults/main.yml lists all variables.
pgquorum:
  hosts:
    node1: {ansible_host: 10.0.0.1}
    node2: {ansible_host: 10.0.0.2}
    node3: {ansible_host: 10.0.0.3}
  vars:
    pgquorum_package: "{{ playbook_dir }}/../../build-packages/pgquorum_0.10.0_amd64.deb"
    pgquorum_database: app
