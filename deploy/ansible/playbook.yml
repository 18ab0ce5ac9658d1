# ansible-playbook -i inventory.yml playbook.yml (docs/ansible.md)
- name: Set up a pgquorum cluster
  hosts: pgquorum
  become: true
  gather_facts: false
  roles: [pgquorum]
