# Pushing a tag such as v0.2.0 runs every suite, then publishes the executables, npm package, image and chart.
# A manual run tests and builds the same, but publishes nothing.
#
# Build jobs run dependency code, so they get a read-only token. Publish jobs hold the write permissions, so they never
# check out, install or build. test/unit/workflows.test.ts enforces this.
#
# The first release needs these steps too. Allow several days, and expect to fix tests: a release has about 60 jobs of
# up to three hours, some on untested setups (see "Setups" in docs/testing.md).
#
# Before the steps in CONTRIBUTING.md:
# 1. Push the repository and make it public, because npm's provenance requires that. Enable private vulnerability
#    reporting in its security settings. Then start the Nightly workflow by hand.
# 2. Reserve the name `lockkeeper` on npm with a release candidate, because npm forbids empty placeholders. Until then,
#    someone else could publish the package that `npx lockkeeper` runs outside a clone. If the name is taken, rename the
#    package. Run this in a fresh clone. The warning "No bin file found" is harmless.
#      npm ci
#      npm version 0.2.0-rc.0 --no-git-tag-version
#      npm login
#      npm publish --access=public --tag=next
# 3. Allow this workflow to run `npm publish`. Otherwise the job publish-npm fails after everything else is public.
#    This needs npm 11.15 or later, and two-factor authentication on your account:
#      npm trust github lockkeeper --file release.yml --repo OWNER/REPO --allow-publish
#
# After the tag:
# 1. Make the image and the chart public in their package settings on GitHub. New packages on ghcr.io are private.
# 2. Add what needs the repository's URL: the download under "Install" in README.md, a `runbook_url` for each alert in
#    deploy/helm/lockkeeper/files/alerts.yml, and a link to the documentation in `lockkeeper --help`.
name: Release
on:
  push: { tags: ["v*"] }
  workflow_dispatch:
permissions: { contents: read }

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  nightly:
    uses: ./.github/workflows/nightly.yml
    # With new seeds, a tag could fail by chance.
    with: { seed: "1" }

  build:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with: { persist-credentials: false }
      - uses: actions/setup-node@a0853c24544627f65ddf259abe73b1d18a591444 # v5.0.0
        with: { node-version: 24, package-manager-cache: false }
      - name: Check the tag against package.json
        if: github.ref_type == 'tag'
        run: test "v$(jq --raw-output .version package.json)" = "$GITHUB_REF_NAME"
      - name: Take the release notes from the changelog
        run: |
          version=$(jq --raw-output .version package.json)
          awk -v version="$version" '/^## / { on = $2 == version; next } on' CHANGELOG.md > notes.md
          grep --quiet . notes.md
      - run: npm ci
      - run: npm run executable
      - run: npm run bundle
      - name: Pack the npm package
        run: |
          npm pkg set "repository=github:$GITHUB_REPOSITORY"
          npm pack
      - name: Package the Helm chart, with the published image as its default
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          version=$(jq --raw-output .version package.json)
          sed --in-place "s|repository: lockkeeper|repository: $image|" deploy/helm/lockkeeper/values.yaml
          helm package deploy/helm/lockkeeper --destination chart
          # sed succeeds even if nothing matches.
          helm template etcd "chart/lockkeeper-$version.tgz" | grep --fixed-strings "$image:$version"
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with: { name: chart, path: chart/, if-no-files-found: error }
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: release
          if-no-files-found: error
          path: |
            release/
            lockkeeper-*.tgz
            notes.md

  build-image:
    runs-on: ${{ matrix.runner }}
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, architecture: amd64 }
          - { runner: ubuntu-24.04-arm, architecture: arm64 }
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with: { persist-credentials: false }
      - name: Build the image
        env: { ARCHITECTURE: "${{ matrix.architecture }}" }
        run: |
          docker build --tag "lockkeeper:$ARCHITECTURE" .
          docker save --output image.tar "lockkeeper:$ARCHITECTURE"
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with: { name: "image-${{ matrix.architecture }}", path: image.tar, if-no-files-found: error }

  publish:
    if: github.event_name == 'push'
    needs: [test, nightly, build, build-image]
    runs-on: ubuntu-24.04
    permissions: { contents: write, id-token: write, attestations: write }
    steps:
      # Use a subdirectory: in the working directory, npm and gh would read configuration planted in the artifact.
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with: { name: release, path: artifacts }
      - uses: actions/attest-build-provenance@96278af6caaf10aea03fd8d33a09a777ca52d62f # v3.2.0
        with: { subject-path: "artifacts/release/lockkeeper*" }
      - name: Publish the executables
        env: { GH_TOKEN: "${{ github.token }}" }
        run: gh release create "$GITHUB_REF_NAME" artifacts/release/* --repo "$GITHUB_REPOSITORY" --notes-file artifacts/notes.md

  # Nothing waits for this job. It fails without a trusted publisher (see the header), or if npm has the version.
  publish-npm:
    needs: publish
    runs-on: ubuntu-24.04
    permissions: { id-token: write }
    steps:
      # Trusted publishing needs npm 11.5.1, which Node bundles from 24.5.
      - uses: actions/setup-node@a0853c24544627f65ddf259abe73b1d18a591444 # v5.0.0
        with: { node-version: ^24.5, registry-url: "https://registry.npmjs.org", package-manager-cache: false }
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with: { name: release, path: artifacts }
      # This workflow is registered with npm as a trusted publisher, so it needs no token.
      - name: Publish the npm package
        run: >-
          npm publish --ignore-scripts --provenance --access=public --registry=https://registry.npmjs.org
          "./artifacts/lockkeeper-${GITHUB_REF_NAME#v}.tgz"

  publish-image:
    needs: publish
    runs-on: ubuntu-24.04
    permissions: { packages: write }
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with: { pattern: image-*, path: artifacts }
      - name: Publish the multi-architecture image
        env: { GH_TOKEN: "${{ github.token }}" }
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          version=${GITHUB_REF_NAME#v}
          echo "$GH_TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          for architecture in amd64 arm64; do
            docker load --input "artifacts/image-$architecture/image.tar"
            docker tag "lockkeeper:$architecture" "$image:$version-$architecture"
            docker push "$image:$version-$architecture"
          done
          docker buildx imagetools create --tag "$image:$version" --tag "$image:latest" "$image:$version-amd64" "$image:$version-arm64"

  publish-chart:
    needs: publish-image
    runs-on: ubuntu-24.04
    permissions: { packages: write }
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with: { name: chart, path: artifacts }
      - name: Publish the Helm chart
        env: { GH_TOKEN: "${{ github.token }}" }
        run: |
          echo "$GH_TOKEN" | helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          helm push "artifacts/lockkeeper-${GITHUB_REF_NAME#v}.tgz" "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"
