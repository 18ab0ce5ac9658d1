# The file holds the cluster's secrets, so no difference is shown.
- name: Add the section for the virtual IP
  ansible.builtin.lineinfile:
    path: /etc/pgquorum/pgquorum.yml
    line: "vip:"
  diff: false

- name: Set the virtual IP
  ansible.builtin.replace:
    path: /etc/pgquorum/pgquorum.yml
    regexp: '^vip:\n((?:  (?!address:).*\n)*)(?:  address:.*\n)?'
    replace: 'vip:\n\1  address: {{ pgquorum_vip }}\n'
    validate: pgquorum validate-config --ignore-listen-port %s
  register: pgquorum_vip_file
  diff: false

# Always, because an earlier run may have ended before it.
- name: Reload the agent
  ansible.builtin.systemd:
    name: pgquorum
    state: reloaded
  changed_when: pgquorum_vip_file is changed
