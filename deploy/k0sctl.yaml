# A k0s cluster with Lockkeeper on every controller. Requires k0sctl 0.26 or later and systemd (see docs/k0s.md).
#
# For a new cluster, set the addresses and the k0s version, then run `k0sctl apply --config deploy/k0sctl.yaml`.
# For an existing one, copy `files`, `installFlags` and `hooks` to every controller in your own k0sctl.yaml.
apiVersion: k0sctl.k0sproject.io/v1beta1
kind: Cluster
metadata:
  name: k0s-cluster
spec:
  k0s:
    version: v1.36.3+k0s.2
    # Without a config, k0sctl gives every controller the first one's API address, and all tokens point there.
    config:
      spec:
        storage:
          type: etcd
  hosts:
    - role: controller
      ssh:
        address: 10.0.0.1
      files: &lockkeeper-files
        # Built by `npm run executable`. The path is relative to this file.
        - src: ../release/lockkeeper-linux-x64
          # The installer copies it to /usr/local/bin.
          dst: /opt/lockkeeper/lockkeeper
          perm: "0755"
      installFlags: &lockkeeper-flags
        # k0sctl rewrites the k0s unit from this list. To disable other components too, separate them with commas.
        - --disable-components=control-api
      # Hooks run as the SSH user, on all controllers in parallel.
      # Before 0.32, k0sctl gives them a terminal that it does not show. Without stdin, Lockkeeper never prompts.
      hooks: &lockkeeper-hooks
        install:
          before:
            # Guards a new controller from its first start. The join API starts once k0s is ready.
            # Keep this hook on existing controllers. With --force, k0sctl resets a host on which k0s does not come up.
            # The hook fails first if the start guard or a lack of quorum would cause that, and data could be lost.
            # It cannot foresee k0s's own errors: a misspelt value in installFlags still loses the data, as on plain k0s.
            # k0sctl prints a failed command in full, but shortens its error.
            - "sudo /opt/lockkeeper/lockkeeper install server --k0s < /dev/null # run this on the host to see the whole error"
        apply:
          after:
            # Installs, upgrades or repairs Lockkeeper on existing controllers. Skips a host that was just reset.
            - test ! -d /opt/lockkeeper || sudo /opt/lockkeeper/lockkeeper install server --k0s < /dev/null
        reset:
          after:
            - test ! -f /etc/systemd/system/lockkeeper.service || sudo /usr/local/bin/lockkeeper uninstall server --yes
            - sudo rm -rf /opt/lockkeeper
    - role: controller
      ssh:
        address: 10.0.0.2
      files: *lockkeeper-files
      installFlags: *lockkeeper-flags
      hooks: *lockkeeper-hooks
    - role: controller
      ssh:
        address: 10.0.0.3
      files: *lockkeeper-files
      installFlags: *lockkeeper-flags
      hooks: *lockkeeper-hooks
