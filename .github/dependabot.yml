version: 2
updates:
  - package-ecosystem: npm
    directories: [/, /test/tools/mutation, /test/long/library/linters]
    schedule: { interval: weekly }
    cooldown: { default-days: 7 }
    groups:
      compatible: { update-types: [minor, patch] }
    ignore:
      # Must match the oldest Node that we support.
      - { dependency-name: "@types/node", update-types: ["version-update:semver-major"] }
      # Version 2 depends on undici 8, which needs Node 22.
      - { dependency-name: "@kubernetes/client-node", update-types: ["version-update:semver-major"] }
      # Must match the version that etcd3 uses, or the bundle has two copies.
      - { dependency-name: protobufjs, update-types: ["version-update:semver-major"] }
  - package-ecosystem: github-actions
    directory: /
    schedule: { interval: monthly }
  - package-ecosystem: gomod
    directory: /test/tools/soak/workload
    schedule: { interval: monthly }
