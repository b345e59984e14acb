# Reboots the hosts in the group `etcd`, one at a time. See "Patch or reboot the hosts" in docs/runbooks.md.
#
# The hosts may be those of a standalone cluster, k0s controllers, or hosts with a server beside another tool's etcd.
#
# Variables:
# - lockkeeper_reason: the reason that `lockkeeper status` shows
# - lockkeeper_yes: whether to accept the outage of a cluster that has one or two voters
- name: Reboot the hosts of etcd with Lockkeeper
  hosts: etcd
  become: true
  gather_facts: false
  # If a host does not come back, it keeps its turn, and the play stops before the next one.
  serial: 1
  any_errors_fatal: true
  vars:
    maintenance: [env, "PATH=/usr/local/bin:/opt/bin:/usr/bin:/bin:/root", lockkeeper, maintenance]
    consent: "{{ ['--yes'] if lockkeeper_yes | default(false) | bool else [] }}"
    dry_run: "{{ ['--dry-run'] if ansible_check_mode else [] }}"

  tasks:
    - name: Wait until this host may go down
      ansible.builtin.command:
        argv: "{{ maintenance + ['begin', '--reason', lockkeeper_reason | default('reboot')] + consent + dry_run }}"
      check_mode: false
      changed_when: not ansible_check_mode

    # Tasks that patch the host go here.

    - name: Reboot
      ansible.builtin.reboot:

    - name: Wait until the member has caught up
      ansible.builtin.command:
        argv: "{{ maintenance + ['end'] }}"
      changed_when: true
