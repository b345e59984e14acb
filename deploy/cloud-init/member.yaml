#cloud-config
# Makes a host a member. Give it to every host, now and later. It contains the CA keys. See docs/autoscaling.md.
# Fill in its variables with Terraform's templatefile(), or with envsubst.
write_files:
  - path: /root/lockkeeper-setup/pki.tar.gz
    permissions: "0600"
    encoding: b64
    content: "${pki_archive}"
  - path: /root/lockkeeper-setup/token
    permissions: "0600"
    content: "${token}"
  - path: /root/lockkeeper-setup/setup.sh
    permissions: "0600"
    content: |
      set -e
      cd /root/lockkeeper-setup
      check() { echo "${executable_sha256}  /root/lockkeeper" | sha256sum --check --status; }
      check 2> /dev/null || curl --fail --silent --show-error --location --output /root/lockkeeper "${executable_url}"
      check || { echo "the downloaded executable has the wrong checksum"; exit 1; }
      chmod 755 /root/lockkeeper
      tar --extract --gzip --no-same-owner --file pki.tar.gz
      /root/lockkeeper install member --pki-dir pki --token-file token ${options}
      systemctl disable lockkeeper-setup.service
      rm -r /root/lockkeeper-setup
  # cloud-init runs its commands only once. This service repeats the install after a failure or a power cut.
  - path: /etc/systemd/system/lockkeeper-setup.service
    permissions: "0644"
    content: |
      [Unit]
      Description=Make this host an etcd member
      Wants=network-online.target
      After=network-online.target
      ConditionPathExists=/root/lockkeeper-setup/setup.sh

      [Service]
      ExecStart=/bin/sh /root/lockkeeper-setup/setup.sh
      Restart=on-failure
      RestartSec=10
      # A stop rolls the install back.
      TimeoutStopSec=5min

      [Install]
      WantedBy=multi-user.target
runcmd:
  - set -e
  - sync --file-system /root /etc
  - systemctl enable lockkeeper-setup.service
  - sync --file-system /etc
  - systemctl start lockkeeper-setup.service
