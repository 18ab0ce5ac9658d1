# ansible-playbook -i inventory.yml playbook.yml (docs/layouts/ansible.md)
- name: Set up a pgquorum cluster
  hosts: pgquorum
  become: true
  gather_facts: false
  roles: [pgquorum]
