name: CI
on:
  push: { branches: [main] }
  pull_request:
  workflow_call:
permissions: { contents: read }
# A push to a pull request cancels its previous run. Any other run has a group of its own, because GitHub also cancels
# runs that wait in a group. The prefix is a literal: in a called workflow, `github.workflow` names the caller.
concurrency:
  group: ci-${{ github.event_name == 'pull_request' && github.ref || github.run_id }}
  cancel-in-progress: true

jobs:
  test:
    name: Node ${{ matrix.node }}, etcd ${{ matrix.etcd }}
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        node: [20, 22, 24, 26]
        # The release that the installer downloads, and that the images have.
        etcd: [3.6.18]
        include:
          - { node: 24, etcd: 3.5.37 }
          - { node: 24, etcd: 3.7.5 }
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with: { persist-credentials: false }
      - uses: actions/setup-node@a0853c24544627f65ddf259abe73b1d18a591444 # v5.0.0
        with: { node-version: "${{ matrix.node }}" }
      - name: Fetch etcd
        env: { VERSION: "${{ matrix.etcd }}" }
        run: |
          name=etcd-v$VERSION-linux-amd64
          url=https://github.com/etcd-io/etcd/releases/download/v$VERSION
          cd "$RUNNER_TEMP"
          curl --fail --location --remote-name "$url/$name.tar.gz" --remote-name "$url/SHA256SUMS"
          sha256sum --check --ignore-missing SHA256SUMS
          tar --extract --gzip --file "$name.tar.gz"
          echo "LOCKKEEPER_ETCD_BINARY=$RUNNER_TEMP/$name/etcd" >> "$GITHUB_ENV"
      - run: shellcheck deploy/systemd/*.sh
      - run: .ci/run

  # Go verifies the module against its checksum database. actionlint runs the runner's shellcheck on each script.
  actionlint:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with: { persist-credentials: false }
      - run: go run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12
        # The runner's default Go may be older than the module requires.
        env: { GOTOOLCHAIN: auto }

  # Suites that are slow, or need root, systemd or Docker. nightly.yml runs the other suites.
  long:
    name: ${{ matrix.suite }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        suite: [attached, autoscaling, commands, compose, docs, doctor, exploration, install, joiner, library, nodes]
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with: { persist-credentials: false }
      - uses: actions/setup-node@a0853c24544627f65ddf259abe73b1d18a591444 # v5.0.0
        with: { node-version: 24 }
      - name: Install xfsprogs
        run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends xfsprogs
      - name: Install nftables
        if: matrix.suite == 'joiner' || matrix.suite == 'attached'
        run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends nftables
      - name: Install keepalived, HAProxy and nftables
        if: matrix.suite == 'nodes'
        run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends keepalived haproxy nftables
      - name: Install strace
        if: matrix.suite == 'doctor'
        run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends strace
      - name: Install Ansible and cloud-init
        if: matrix.suite == 'install'
        run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends ansible-core openssh-server cloud-init
      - run: sudo --preserve-env env "PATH=$PATH" npm run test:long ${{ matrix.suite }}
