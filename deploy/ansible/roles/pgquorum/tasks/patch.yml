- name: Check the variables
  ansible.builtin.assert:
    that: pgquorum_reboot in ['required', 'always', 'never']
    fail_msg: pgquorum_reboot must be required, always or never.
    quiet: true

- name: Upgrade all packages
  ansible.builtin.apt:
    upgrade: safe
    update_cache: true

- name: Find out whether an update asks for a reboot
  ansible.builtin.stat:
    path: /run/reboot-required
  register: pgquorum_required

- name: Reboot in turn
  when: pgquorum_reboot == 'always' or (pgquorum_reboot == 'required' and pgquorum_required.stat.exists)
  block:
    - name: Reboot
      ansible.builtin.reboot:
        reboot_command: pgquorum reboot {{ '--force' if pgquorum_reboot_force | bool else '' }}
        search_paths: [/usr/bin, /usr/local/bin]
        boot_time_command: systemctl show --property=UserspaceTimestampMonotonic,UserspaceTimestamp
        reboot_timeout: 1800

    # In a cluster that can never spare a member, `may-stop` says so once all else is well.
    - name: Wait until the turn has ended
      ansible.builtin.command: pgquorum health may-stop
      register: pgquorum_answer
      until: "pgquorum_answer.rc == 0 or pgquorum_answer.stdout.startswith('no: this cluster cannot spare')"
      when: not ansible_check_mode
      retries: 900
      delay: 2
      changed_when: false
      failed_when: "pgquorum_answer.rc != 0 and not pgquorum_answer.stdout.startswith('no: this cluster cannot spare')"
