# Publishes the version whose tag is pushed: Linux archives on the GitHub release, and an image in the repository's registry.
name: release
on:
  push:
    tags: ["v[0-9]*"]
permissions: {}
defaults:
  run:
    shell: bash

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    permissions:
      contents: read
    outputs:
      version: ${{ steps.names.outputs.version }}
      image: ${{ steps.names.outputs.image }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # An image's name must be in lower case.
      - id: names
        run: |
          version=$(.ci/release version "$GITHUB_REF_NAME")
          echo "version=$version" >>"$GITHUB_OUTPUT"
          echo "image=ghcr.io/${GITHUB_REPOSITORY,,}:$version" >>"$GITHUB_OUTPUT"

  ci:
    needs: version
    permissions:
      contents: read
    uses: ./.github/workflows/ci.yml

  binary:
    needs: version
    strategy:
      matrix:
        include:
          - { arch: x86_64, runner: ubuntu-24.04 }
          - { arch: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    # Linked against the runner's own glibc, the binary would not start on older systems. .ci/release checks the floor.
    container: docker.io/library/rust:1.100.1-bookworm
    timeout-minutes: 60
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: apt-get update && apt-get install -y --no-install-recommends python3
      - run: .ci/release build
      - uses: actions/upload-artifact@v7
        with:
          name: archive-${{ matrix.arch }}
          path: target/archives/
          if-no-files-found: error

  crate:
    needs: version
    runs-on: ubuntu-24.04
    container: docker.io/library/rust:1.100.1-bookworm
    timeout-minutes: 60
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: apt-get update && apt-get install -y --no-install-recommends python3
      # Cargo asks git for the files of the package, and the checkout belongs to another user than the container's.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/release crate

  # Each architecture builds natively, because the compiler would take hours under emulation.
  image:
    needs: version
    strategy:
      matrix:
        include:
          - { arch: x86_64, runner: ubuntu-24.04 }
          - { arch: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    permissions:
      contents: read
    env:
      VERSION: ${{ needs.version.outputs.version }}
      IMAGE: ${{ needs.version.outputs.image }}-${{ matrix.arch }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: >-
          docker build --file docs/deploy/Containerfile --tag "$IMAGE"
          --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
          --label "org.opencontainers.image.version=$VERSION" --label "org.opencontainers.image.revision=$GITHUB_SHA" .
      - run: test "$(docker run --rm "$IMAGE" --version)" = "henge $VERSION"
      - run: docker save --output "image-${{ matrix.arch }}.tar" "$IMAGE"
      - uses: actions/upload-artifact@v7
        with:
          name: image-${{ matrix.arch }}
          path: image-${{ matrix.arch }}.tar
          if-no-files-found: error

  # The only job that may write. It runs no code of the repository or its dependencies, and only after all the others have passed.
  publish:
    needs: [version, ci, binary, crate, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      packages: write
    env:
      VERSION: ${{ needs.version.outputs.version }}
      IMAGE: ${{ needs.version.outputs.image }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          merge-multiple: true
      - run: cat henge-*.tar.gz.sha256 >SHA256SUMS && sha256sum --check --strict SHA256SUMS
      - name: Push the image
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login "${IMAGE%%/*}" --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          for arch in x86_64 aarch64; do
            docker load --input "image-$arch.tar"
            docker push "$IMAGE-$arch"
          done
          docker buildx imagetools create --tag "$IMAGE" "$IMAGE-x86_64" "$IMAGE-aarch64"
      # Last, because it is the one step that cannot be repeated.
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          changelog=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md
          options=(--verify-tag --title "henge $VERSION" --notes "See the [changelog]($changelog). The image is \`$IMAGE\`.")
          if [[ $VERSION == *-* ]]; then options+=(--prerelease); fi
          gh release create "$GITHUB_REF_NAME" "${options[@]}" henge-*.tar.gz SHA256SUMS
