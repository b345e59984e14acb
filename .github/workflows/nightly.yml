# Runs what is too slow for every push. test/unit/workflows.test.ts checks that each long suite is here or in ci.yml.
name: Nightly
on:
  schedule: [{ cron: "23 2 * * *" }]
  workflow_dispatch:
  workflow_call:
    inputs:
      seed: { type: string, required: true, description: The first seed of every random test }
permissions: { contents: read }
# Each night takes new seeds. A failure prints the command that replays it.
env:
  SOAK_SEED: ${{ inputs.seed || format('{0}000', github.run_number) }}
  POWER_LOSS_SEED: ${{ inputs.seed || github.run_number }}
  SIMULATION_SEED: ${{ inputs.seed || format('{0}0000', github.run_number) }}

jobs:
  # The runner image provides Chromium, Go, curl, helm, kind, iproute2 and systemd. `npm run test:long` downloads etcd.
  long:
    name: ${{ matrix.suite }}
    runs-on: ubuntu-24.04
    # CONTRIBUTING.md has the suites' times.
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        suite: [admission, clients, helpers, kubernetes, kubernetes-nodes, metrics, page, pairs, power-loss, restore, rotation, soak, versions]
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        # `pairs` builds the previous release from the history.
        with: { persist-credentials: false, fetch-depth: 0 }
      - uses: actions/setup-node@a0853c24544627f65ddf259abe73b1d18a591444 # v5.0.0
        with: { node-version: 24 }
      - name: Install xfsprogs
        run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends xfsprogs
      - name: Install Prometheus and promtool
        if: matrix.suite == 'metrics'
        run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends prometheus
      - name: Install age and rclone
        if: matrix.suite == 'restore'
        run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends age rclone
      - name: Install nftables
        if: matrix.suite == 'restore'
        run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends nftables
      - name: Install Ansible
        if: matrix.suite == 'rotation'
        run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends ansible-core openssh-server
      - name: Install strace
        if: matrix.suite == 'soak'
        run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends strace
      - name: Install dnsmasq, Patroni and kube-apiserver
        if: matrix.suite == 'clients'
        run: |
          sudo apt-get update && sudo apt-get install --yes --no-install-recommends dnsmasq-base postgresql python3-venv
          sudo /usr/bin/python3 -m venv /opt/patroni
          sudo /opt/patroni/bin/pip install 'patroni[etcd3,psycopg2-binary]==4.1.6'
          url=https://dl.k8s.io/release/v1.34.3/bin/linux/amd64/kube-apiserver
          cd "$RUNNER_TEMP"
          curl --fail --location --remote-name "$url" --remote-name "$url.sha256"
          echo "$(cat kube-apiserver.sha256)  kube-apiserver" | sha256sum --check
          chmod 755 kube-apiserver
          printf 'KUBE_APISERVER_BINARY=%s\nPATRONI_BINARY=/opt/patroni/bin/patroni\n' "$PWD/kube-apiserver" >> "$GITHUB_ENV"
      - name: Start a kind cluster with the image
        if: startsWith(matrix.suite, 'kubernetes')
        run: |
          docker build --tag lockkeeper:nightly .
          printf 'apiVersion: kind.x-k8s.io/v1alpha4\nkind: Cluster\nnodes:\n- role: control-plane\n' > "$RUNNER_TEMP/kind.yaml"
          if [ ${{ matrix.suite }} = kubernetes-nodes ]; then
            for _ in 1 2 3 4; do echo '- role: worker'; done >> "$RUNNER_TEMP/kind.yaml"
            echo "KUBERNETES_NODE_SWITCH=$PWD/test/long/support/kind-node.sh" >> "$GITHUB_ENV"
          fi
          kind create cluster --config "$RUNNER_TEMP/kind.yaml" --kubeconfig "$RUNNER_TEMP/kubeconfig"
          kind load docker-image lockkeeper:nightly
          printf 'KUBECONFIG=%s\nKUBERNETES_IMAGE=lockkeeper:nightly\n' "$RUNNER_TEMP/kubeconfig" >> "$GITHUB_ENV"
      # scripts/fetch-etcd.ts looks for a mirror in apt's sources. As a comment, the entry does not affect Ubuntu's apt.
      - name: Provide a Debian mirror for etcd 3.4
        if: matrix.suite == 'versions'
        run: |
          sudo apt-get update && sudo apt-get install --yes debian-archive-keyring
          echo '# deb http://deb.debian.org/debian bookworm main' | sudo tee /etc/apt/sources.list.d/debian.list
      - run: sudo --preserve-env env "PATH=$PATH" npm run test:long ${{ matrix.suite }}
        # A time limit would make the seeds of a release depend on the runner's speed.
        env: { SOAK_MINUTES: "${{ inputs.seed && '0' || '75' }}" }
      - if: failure() && (matrix.suite == 'soak' || matrix.suite == 'pairs')
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with: { name: "${{ matrix.suite }}", path: "coverage/${{ matrix.suite }}/" }

  # The oldest and the newest supported release. On the oldest, only the case that k0s's issue 5149 reported there.
  k0s:
    name: ${{ matrix.suite }} on ${{ matrix.k0s }}
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        include:
          - { k0s: v1.28.14+k0s.0, suite: k0s/original-report }
          - { k0s: v1.37.4+k0s.0, suite: k0s, old-k0s: v1.36.8+k0s.0 }
          - { k0s: v1.37.4+k0s.0, suite: power-loss/k0s }
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with: { persist-credentials: false }
      - uses: actions/setup-node@a0853c24544627f65ddf259abe73b1d18a591444 # v5.0.0
        with: { node-version: 24 }
      - name: Install xfsprogs, sshd, nftables, strace and HAProxy
        run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends xfsprogs openssh-server nftables strace haproxy
      - name: Fetch k0sctl
        run: |
          name=k0sctl-linux-amd64
          url=https://github.com/k0sproject/k0sctl/releases/download/v0.35.0
          cd "$RUNNER_TEMP"
          curl --fail --location --remote-name "$url/$name" --remote-name "$url/checksums.txt"
          sha256sum --check --ignore-missing checksums.txt
          chmod 755 "$name"
          echo "K0SCTL_BINARY=$RUNNER_TEMP/$name" >> "$GITHUB_ENV"
      - name: Fetch k0s
        env: { VERSION: "${{ matrix.k0s }}" }
        run: |
          name=k0s-$VERSION-amd64
          url=https://github.com/k0sproject/k0s/releases/download/$VERSION
          cd "$RUNNER_TEMP"
          curl --fail --location --remote-name "$url/$name" --remote-name "$url/sha256sums.txt"
          sha256sum --check --ignore-missing sha256sums.txt
          chmod 755 "$name"
          echo "K0S_BINARY=$RUNNER_TEMP/$name" >> "$GITHUB_ENV"
      - name: Fetch the k0s to upgrade from
        if: matrix.old-k0s
        env: { VERSION: "${{ matrix.old-k0s }}" }
        run: |
          name=k0s-$VERSION-amd64
          url=https://github.com/k0sproject/k0s/releases/download/$VERSION
          cd "$RUNNER_TEMP"
          curl --fail --location --remote-name "$url/$name" --remote-name "$url/sha256sums.txt"
          sha256sum --check --ignore-missing sha256sums.txt
          chmod 755 "$name"
          echo "K0S_OLD_BINARY=$RUNNER_TEMP/$name" >> "$GITHUB_ENV"
      - run: sudo --preserve-env env "PATH=$PATH" npm run test:long ${{ matrix.suite }}

  simulation:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with: { persist-credentials: false }
      - uses: actions/setup-node@a0853c24544627f65ddf259abe73b1d18a591444 # v5.0.0
        with: { node-version: 24 }
      - run: npm ci
      - run: npm run sim -- --seeds 5000 --from "$SIMULATION_SEED"

  mutation:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with: { persist-credentials: false }
      - uses: actions/setup-node@a0853c24544627f65ddf259abe73b1d18a591444 # v5.0.0
        with: { node-version: 24 }
      - run: npm run build
      - run: npm run mutate

  coverage:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with: { persist-credentials: false }
      - uses: actions/setup-node@a0853c24544627f65ddf259abe73b1d18a591444 # v5.0.0
        with: { node-version: 24 }
      - run: npm run coverage
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with: { name: coverage, path: coverage/, if-no-files-found: error }

  benchmark:
    # A shared runner's timings must not block a release, which is the only caller that passes a seed.
    if: ${{ !inputs.seed }}
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with: { persist-credentials: false }
      - uses: actions/setup-node@a0853c24544627f65ddf259abe73b1d18a591444 # v5.0.0
        with: { node-version: 24 }
      - run: npm run build
      - run: npm run --silent bench -- --json > bench.json
      # The figures matter most when a target was missed.
      - if: ${{ !cancelled() }}
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with: { name: benchmark, path: bench.json, if-no-files-found: error }

  audit:
    # An advisory may have no fix yet, so a maintainer decides whether it blocks a release.
    if: ${{ !inputs.seed }}
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with: { persist-credentials: false }
      - uses: actions/setup-node@a0853c24544627f65ddf259abe73b1d18a591444 # v5.0.0
        with: { node-version: 24 }
      # The packages that only the command bundles are development dependencies.
      - run: npm audit
