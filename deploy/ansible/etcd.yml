# Makes the hosts in the group `etcd` members of one cluster. See docs/provisioning.md.
#
# Variables:
# - lockkeeper_executable: the path of the executable on the control node
# - lockkeeper_bootstrap: whether to create the cluster if no host has a member. Pass it only for the first run.
# - lockkeeper_options: a list of options for `install member`, such as this host's --peer-url
# - etcd_flags: a list of flags for etcd
- name: Set up etcd with Lockkeeper
  hosts: etcd
  become: true
  gather_facts: false
  # A host that is unreachable may have the only member, so nothing may be decided without it.
  any_errors_fatal: true
  vars:
    program: /root/lockkeeper
    # --defaults makes a rerun remove the options that are no longer listed.
    install: >-
      {{ [program, 'install', 'member', '--json', '--defaults'] + lockkeeper_options | default([])
         + (['--dry-run'] if ansible_check_mode else []) }}
    flags: "{{ ['--'] + etcd_flags | default([]) }}"
    members: "{{ ansible_play_hosts | map('extract', hostvars) | selectattr('state_file.stat.exists')
                 | map(attribute='inventory_hostname') | list }}"
    first_member: "{{ (members or ansible_play_hosts) | first }}"
    # In check mode, a new executable has not been copied.
    can_run: "{{ not (ansible_check_mode and executable.changed) }}"

  tasks:
    - name: Copy the executable
      ansible.builtin.copy:
        src: "{{ lockkeeper_executable }}"
        dest: "{{ program }}"
        mode: "0755"
      register: executable

    - name: Find the hosts that have a member
      ansible.builtin.stat:
        path: /var/lib/etcd/member.json
      register: state_file

    - name: Require a member, or the wish for a new cluster
      ansible.builtin.assert:
        that: members | length > 0 or lockkeeper_bootstrap | default(false) | bool
        fail_msg: No host in this run has a member. To create a new cluster, add `-e lockkeeper_bootstrap=true`.
        quiet: true
      run_once: true

    - name: Create the cluster
      ansible.builtin.command:
        argv: "{{ install + ['--init'] }}"
      when: can_run and members | length == 0 and inventory_hostname == first_member
      check_mode: false
      changed_when: true

    - name: Start, upgrade or reconfigure the members
      ansible.builtin.command:
        argv: "{{ install + flags }}"
      when: can_run and (state_file.stat.exists or (inventory_hostname == first_member and not ansible_check_mode))
      check_mode: false
      register: result
      changed_when: result.rc == 0 and (result.stdout_lines | last | from_json).changed

    - name: Add the other hosts
      when: not state_file.stat.exists and inventory_hostname != first_member
      block:
        - name: Create a token
          ansible.builtin.command:
            argv: ["{{ program }}", token, create, --uses=1]
          delegate_to: "{{ first_member }}"
          register: token
          changed_when: true
          no_log: true

        - name: Join
          ansible.builtin.command:
            argv: "{{ install + ['--token-file', '-'] + flags }}"
            stdin: "{{ token.stdout }}"
          when: not ansible_check_mode
          changed_when: true
          # With -vvv, Ansible would print the token.
          no_log: "{{ ansible_verbosity >= 3 }}"

        - name: Report the join in check mode
          ansible.builtin.debug:
            msg: This host would join.
          when: ansible_check_mode
          changed_when: true

    # `install` also succeeds on a member that waits for its stopped peers.
    - name: Confirm that the cluster has quorum
      ansible.builtin.command:
        argv: ["{{ program }}", status]
      register: status
      until: status.rc == 0
      retries: 10
      delay: 3
      when: not ansible_check_mode
      changed_when: false
