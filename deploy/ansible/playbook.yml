# ansible-playbook -i inventory.yml playbook.yml (docs/deploy.md#ansible)
- name: Set up a pgquorum cluster
  hosts: pgquorum
  become: true
  gather_facts: false
  roles: [pgquorum]
