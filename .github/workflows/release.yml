# A tag vVERSION publishes a release, with its image in this repository's container registry. Started by hand, the workflow
# builds and checks the same files, and only keeps them as artifacts.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  package:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          # scripts/package tells a release from other commits by its tag.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - name: The tag has the version of the sources
        if: github.event_name == 'push'
        run: grep -x "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends gcc-14 musl-tools binutils redis-tools python3 debootstrap debian-archive-keyring
          rustup default 1.100
      - run: scripts/package --homepage "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
        env:
          # The runner's default compiler does not know C23.
          HOST_CC: gcc-14
          REALGCC: gcc-14
      - run: scripts/smoke-test target/dist/quorate
      - run: sudo env "PATH=$PATH" scripts/deploy/package-check --dist target/dist binary deb image script
      - uses: actions/upload-artifact@v6
        with:
          name: quorate-${{ runner.arch }}
          path: target/dist
          if-no-files-found: error

  publish:
    if: github.event_name == 'push'
    needs: package
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          path: dist
      - name: Gather the files
        run: |
          echo "IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_ENV"
          scripts/release "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$GITHUB_REF_NAME" \
            "ghcr.io/${GITHUB_REPOSITORY,,}" release dist/* >notes.md
      - name: Push the image
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          version=${GITHUB_REF_NAME#v} parts=()
          for dist in dist/*; do
            docker load --input "$dist/quorate-image.tar.gz"
            parts+=("$IMAGE:$version-$(docker inspect --format '{{.Architecture}}' quorate:latest)")
            docker tag quorate:latest "${parts[-1]}"
            docker push "${parts[-1]}"
          done
          docker buildx imagetools create --tag "$IMAGE:$version" --tag "$IMAGE:latest" "${parts[@]}"
      - name: Publish the release
        run: |
          # The changelog's links are relative to the repository.
          sed -i "s|](docs/|]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/docs/|g" notes.md
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "Quorate ${GITHUB_REF_NAME#v}" --notes-file notes.md release/*
