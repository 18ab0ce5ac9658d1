- name: Read the cluster's configuration
  ansible.builtin.command: pgquorum state config
  register: pgquorum_config
  changed_when: false
  check_mode: false
  no_log: true

- name: Compare the backups' options with it
  ansible.builtin.set_fact:
    pgquorum_backup_differs: "{{ stored | combine(wanted) != stored }}"
  vars:
    wanted: "{{ dict(pgquorum_backup | zip(pgquorum_backup.values() | map('string'))) }}"
    stored: "{{ (pgquorum_config.stdout | from_json).backup | default({}, true) }}"

- name: Report that the backups would be set up
  ansible.builtin.debug:
    msg: The cluster's backups do not have the options of pgquorum_backup.
  changed_when: true
  when: pgquorum_backup_differs and ansible_check_mode

# The secrets go through standard input, because Ansible puts `environment` on a command line. Without --no-encrypt,
# the successor of an encrypted repository would get a passphrase that nobody sees.
- name: Set up backups
  ansible.builtin.command:
    argv: "{{ ['sh', '-ec', script, 'sh'] + options + ([] if pgquorum_backup_passphrase else ['--no-encrypt']) }}"
    stdin: "{{ pgquorum_s3_key }}\n{{ pgquorum_s3_secret }}\n{{ pgquorum_backup_passphrase }}\n."
  vars:
    script: |
      for name in S3_KEY S3_SECRET BACKUP_PASSPHRASE; do
        IFS= read -r value
        if [ -n "$value" ]; then export "PGQUORUM_$name=$value"; fi
      done
      exec pgquorum backup setup --force "$@" </dev/null
    options: >-
      {{ pgquorum_backup | map('replace', '_', '-') | map('regex_replace', '^', '--') | zip(pgquorum_backup.values())
         | map('join', '=') | list }}
  register: pgquorum_backup_setup
  failed_when: false
  no_log: true
  when: pgquorum_backup_differs and not ansible_check_mode

- name: Report why the backups were not set up
  ansible.builtin.fail:
    msg: "{{ pgquorum_backup_setup.stdout_lines + pgquorum_backup_setup.stderr_lines }}"
  when: pgquorum_backup_setup.rc | default(0) != 0
