#cloud-config
# Creates the cluster. Give this to one host, once. It contains the CA keys. See docs/provisioning.md.
# Fill in its variables with Terraform's templatefile(), or with envsubst.
write_files:
  - path: /run/lockkeeper-setup/pki.tar.gz
    permissions: "0600"
    encoding: b64
    content: "${pki_archive}"
runcmd:
  - set -e
  - curl --fail --silent --show-error --location --retry 10 --output /root/lockkeeper "${executable_url}"
  - echo "${executable_sha256}  /root/lockkeeper" | sha256sum --check
  - chmod 755 /root/lockkeeper
  - tar --extract --gzip --no-same-owner --file /run/lockkeeper-setup/pki.tar.gz --directory /run/lockkeeper-setup
  - /root/lockkeeper install member --init --pki-dir /run/lockkeeper-setup/pki
  - rm -r /run/lockkeeper-setup
