# ansible-playbook -i inventory.yml patch.yml (docs/layouts/ansible.md)
- name: Patch the hosts of a pgquorum cluster, one at a time
  hosts: pgquorum
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Patch
      ansible.builtin.import_role:
        name: pgquorum
        tasks_from: patch.yml

- name: Apply pending restarts, such as a minor update of PostgreSQL
  hosts: pgquorum
  become: true
  gather_facts: false
  tasks:
    - name: Restart the members that need it, with a switchover
      ansible.builtin.command: pgquorum restart --rolling --pending --force
      run_once: true
      register: pgquorum_restart
      changed_when: "'Step 1' in pgquorum_restart.stdout"
      when: not ansible_check_mode

    - name: Report that members would be restarted
      ansible.builtin.command: pgquorum list --extended --format json
      run_once: true
      register: pgquorum_list
      changed_when: (pgquorum_list.stdout | from_json | map(attribute='Pending restart', default='')) is any
      check_mode: false
      when: ansible_check_mode
