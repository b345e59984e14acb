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
  any_errors_fatal: true
  vars:
    program: /root/lockkeeper
    # --defaults makes a rerun remove the options that are no longer listed.
    install: >-
      {{ [program, 'install', 'member', '--json', '--defaults'] + lockkeeper_options | default([])
         + (['--dry-run'] if ansible_check_mode else []) }}
    flags: "{{ ['--'] + etcd_flags | default([]) }}"
    # These cover the whole group, because --limit may leave out every member.
    answers: "{{ state_files.results | selectattr('stat', 'defined') | list }}"
    silent_hosts: "{{ groups['etcd'] | difference(answers | map(attribute='item') | list) }}"
    members: "{{ answers | selectattr('stat.exists') | map(attribute='item') | list }}"
    is_member: "{{ inventory_hostname in members }}"
    founders: "{{ [] if members else ansible_play_hosts[:1] }}"
    is_founder: "{{ inventory_hostname in founders }}"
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
      loop: "{{ groups['etcd'] }}"
      delegate_to: "{{ item }}"
      # With run_once or any_errors_fatal, an unreachable host ends the play even if it is ignored (Ansible 2.14).
      any_errors_fatal: false
      ignore_unreachable: true
      register: state_files

    - name: Require a member, or an answer from every host
      ansible.builtin.assert:
        that: members | length > 0 or silent_hosts | length == 0
        fail_msg: >-
          Cannot reach {{ silent_hosts | join(', ') }}, which may have the only members.
          Run the playbook again once they respond.
        quiet: true

    - name: Require a member, or the wish for a new cluster
      ansible.builtin.assert:
        that: members | length > 0 or lockkeeper_bootstrap | default(false) | bool
        fail_msg: >-
          No host in the group etcd has a member. To join an existing cluster, add its hosts to that group.
          Only to create a new one, add `-e lockkeeper_bootstrap=true`.
        quiet: true
      run_once: true

    - name: Create the cluster
      ansible.builtin.command:
        argv: "{{ install + ['--init'] }}"
      when: can_run and is_founder
      check_mode: false
      changed_when: true

    - name: Start, upgrade or reconfigure the members
      ansible.builtin.command:
        argv: "{{ install + flags }}"
      when: can_run and (is_member or (is_founder and not ansible_check_mode))
      check_mode: false
      register: result
      changed_when: result.rc == 0 and (result.stdout_lines | last | from_json).changed

    - name: Add the other hosts
      when: not is_member and not is_founder
      vars:
        # This playbook may never have run on a member outside --limit.
        installed: [env, "PATH=/usr/local/bin:/opt/bin:/usr/bin:/bin:{{ program | dirname }}", lockkeeper]
        issuers: >-
          {{ quorum.results | selectattr('rc', 'defined') | selectattr('rc', '==', 0) | map(attribute='item') | list }}
      block:
        # A member outside --limit may be stopped, fenced or removed.
        - name: Find the members that have quorum
          ansible.builtin.command:
            argv: "{{ installed + ['status'] }}"
          loop: "{{ members or founders }}"
          delegate_to: "{{ item }}"
          register: quorum
          changed_when: false
          failed_when: false

        - name: Require a member that has quorum
          ansible.builtin.assert:
            that: ansible_check_mode or issuers | length > 0
            fail_msg: >-
              `lockkeeper status` fails on {{ (members or founders) | join(', ') }}. Run `lockkeeper doctor` there.
            quiet: true

        # Without no_log, Ansible writes a task's stdin to the host's journal, and prints its stdout. no_log also
        # hides the error, so the next task reports that.
        - name: Create a token
          ansible.builtin.command:
            argv: "{{ installed + ['token', 'create', '--uses=1'] }}"
          delegate_to: "{{ issuers | first | default(inventory_hostname) }}"
          register: token
          changed_when: true
          no_log: true
          ignore_errors: true

        - name: Report why no token was created
          ansible.builtin.fail:
            msg: "{{ token.stderr | default(token.msg, true) }}"
          when: token is failed

        - name: Join
          ansible.builtin.command:
            argv: "{{ install + ['--token-file', '-'] + flags }}"
            stdin: "{{ token.stdout }}"
          when: not ansible_check_mode
          register: joined
          changed_when: true
          no_log: true
          ignore_errors: true

        - name: Report why the join failed
          ansible.builtin.fail:
            msg: "{{ joined.stderr | default(joined.msg, true) }}"
          when: joined is failed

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
