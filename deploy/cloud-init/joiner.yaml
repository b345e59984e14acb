#cloud-config
# Joins the cluster, and waits for it if necessary. It never creates one. See docs/provisioning.md.
# Fill in its variables with Terraform's templatefile(), or with envsubst.
write_files:
  - path: /run/lockkeeper-setup/token
    permissions: "0600"
    content: "${token}"
runcmd:
  - set -e
  - curl --fail --silent --show-error --location --retry 10 --output /root/lockkeeper "${executable_url}"
  - echo "${executable_sha256}  /root/lockkeeper" | sha256sum --check
  - chmod 755 /root/lockkeeper
  - /root/lockkeeper install member --token-file /run/lockkeeper-setup/token
  - rm -r /run/lockkeeper-setup
