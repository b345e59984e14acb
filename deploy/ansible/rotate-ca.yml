# Rotates the CAs of the cluster in the group `etcd`. See docs/provisioning.md.
#
# Variables:
# - lockkeeper_step: start, finish or abandon. Give the clients new certificates between the first two.
# - lockkeeper_pki_dir: for start, a directory with the new CAs on the first host that has the CA keys
# - lockkeeper_yes: whether to continue if that cuts off clients, or if quorum depends on a member that restarts
- name: Rotate the CAs of etcd with Lockkeeper
  hosts: etcd
  become: true
  gather_facts: false
  any_errors_fatal: true
  vars:
    rotate: [env, "PATH=/usr/local/bin:/opt/bin:/usr/bin:/bin:/root", lockkeeper, cert, rotate-ca]
    consent: "{{ ['--yes'] if lockkeeper_yes | default(false) | bool else [] }}"
    pki_option: "{{ ['--pki-dir', lockkeeper_pki_dir] if lockkeeper_pki_dir is defined else [] }}"
    nodes: "{{ ansible_play_hosts | map('extract', hostvars) | list }}"
    keepers: "{{ nodes | selectattr('ca_key.stat.exists') | list }}"
    # A rerun continues the rotation that is under way.
    first: "{{ ((keepers | selectattr('rotation.stat.exists') | list) + keepers)[0].inventory_hostname }}"

  tasks:
    - name: Require a step
      ansible.builtin.assert:
        that: lockkeeper_step | default('') in ['start', 'finish', 'abandon']
        fail_msg: Add `-e lockkeeper_step=start`, or finish, or abandon.
        quiet: true
      run_once: true

    - name: Find the hosts that take part in a rotation
      ansible.builtin.stat:
        path: /var/lib/etcd/pki/rotation.json
        get_checksum: false
      register: rotation

    - name: Start
      when: lockkeeper_step == 'start' and not ansible_check_mode
      block:
        - name: Find the hosts that have the CA keys
          ansible.builtin.stat:
            path: /var/lib/etcd/pki/ca.key
            get_checksum: false
          register: ca_key

        - name: Require a host that has the CA keys
          ansible.builtin.assert:
            that: keepers | length > 0
            fail_msg: None of these hosts has the CA keys. Include one that has.
            quiet: true
          run_once: true

        # `start` cannot ask through Ansible, so it gets --yes. Without a terminal, this task warns and continues.
        - name: Confirm a rotation with two voters
          ansible.builtin.pause:
            prompt: >-
              The group etcd has two hosts, so the cluster loses quorum for a few seconds when each of them finishes.
              To avoid that, add a third member first. Press Enter to continue, or Ctrl+C and then A to abort
          when: groups['etcd'] | length == 2 and not lockkeeper_yes | default(false) | bool

        # Without no_log, Ansible writes a task's stdin to the host's journal, and prints its stdout. no_log also
        # hides the error, so the next task reports that.
        - name: Create the new CAs
          ansible.builtin.command:
            argv: "{{ rotate + ['start', '--yes'] + pki_option }}"
          when: inventory_hostname == first
          register: token
          changed_when: not rotation.stat.exists
          no_log: true
          ignore_errors: true

        - name: Report why the rotation did not start
          ansible.builtin.fail:
            msg: "{{ token.stderr | default(token.msg, true) }}"
          when: token is failed

        - name: Give the other hosts the new CAs
          ansible.builtin.command:
            argv: "{{ rotate + ['start', '--token-file', '-'] }}"
            stdin: "{{ hostvars[first].token.stdout }}"
          when: inventory_hostname != first
          register: started
          changed_when: not rotation.stat.exists
          no_log: true
          ignore_errors: true

        - name: Report why a host did not get the new CAs
          ansible.builtin.fail:
            msg: "{{ started.stderr | default(started.msg, true) }}"
          when: started is failed

    - name: Finish
      when: lockkeeper_step == 'finish'
      block:
        # The members take turns by themselves.
        - name: Restart the members with only the new CAs
          ansible.builtin.command:
            argv: "{{ rotate + ['finish', '--json'] + consent + (['--dry-run'] if ansible_check_mode else []) }}"
          check_mode: false
          register: result
          changed_when: result.rc == 0 and (result.stdout_lines | last | from_json).changed

        - name: Read the outcome
          ansible.builtin.command:
            argv: "{{ rotate + ['finish'] }}"
          register: outcome
          changed_when: false
          run_once: true

        - name: Show the outcome
          ansible.builtin.debug:
            var: outcome.stdout_lines
          when: not ansible_check_mode
          run_once: true

    - name: Return to the old CAs
      ansible.builtin.command:
        argv: "{{ rotate + ['abandon'] + consent }}"
      when: lockkeeper_step == 'abandon'
      changed_when: rotation.stat.exists
