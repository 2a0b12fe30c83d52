# Builds the packages of a version tag, and attaches them to a GitHub release. See docs/internals/releasing.md.
name: release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, target: x86_64-unknown-linux-gnu }
          - { runner: ubuntu-24.04-arm, target: aarch64-unknown-linux-gnu }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    env:
      TARGET: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"

      - name: Install Rust
        run: |
          rustup toolchain install --profile minimal stable
          rustup default stable

      - name: Check that the tag names the version in Cargo.toml
        run: |
          version=$(cargo pkgid --package sinew | sed 's/.*[#@]//')
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "The tag is $GITHUB_REF_NAME, but Cargo.toml has the version $version." >&2
            exit 1
          fi

      - name: Build the packages
        run: packaging/release --target "$TARGET" --no-wheel --out dist

      - name: Try the image
        run: .ci/install dist image

      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.target }}
          path: dist/sinew*
          if-no-files-found: error

  wheel:
    strategy:
      matrix:
        include:
          # The source archive is the same everywhere, so only one job uploads it.
          - { runner: ubuntu-24.04, processor: x86_64, files: "sinew-*" }
          - { runner: ubuntu-24.04-arm, processor: aarch64, files: "*.whl" }
    runs-on: ${{ matrix.runner }}
    # A wheel needs a C library that is as new as that of its build host. This image has glibc 2.28.
    container: quay.io/pypa/manylinux_2_28_${{ matrix.processor }}
    timeout-minutes: 240
    env:
      TARGET: ${{ matrix.processor }}-unknown-linux-gnu
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - name: Install Rust, and choose Python
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- -y --profile minimal
          printf '%s\n' "$HOME/.cargo/bin" /opt/python/cp311-cp311/bin >>"$GITHUB_PATH"

      - name: Build the wheel and the source archive
        run: packaging/wheel dist "$TARGET"

      - name: Try the wheel
        run: |
          (cd dist && sha256sum sinew* >SHA256SUMS)
          .ci/install dist wheel

      - uses: actions/upload-artifact@v4
        with:
          name: wheel-${{ matrix.processor }}
          path: dist/${{ matrix.files }}
          if-no-files-found: error

  macos:
    runs-on: macos-latest
    timeout-minutes: 240
    env:
      TARGET: aarch64-apple-darwin
      TMPDIR: /tmp
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"

      - uses: ./.github/actions/gnu-tools

      - name: Install Rust
        run: |
          rustup toolchain install --profile minimal stable
          rustup default stable

      - name: Build the archive and the wheel
        run: |
          packaging/macos dist
          packaging/wheel dist "$TARGET"

      - name: Try both
        run: |
          tar -xzf dist/sinew-*-"$TARGET".tar.gz -C "$RUNNER_TEMP" --strip-components=1
          .ci/lib/try-binary "$RUNNER_TEMP/bin/sinew"
          .ci/wheel try dist/*.whl

      - uses: actions/upload-artifact@v4
        with:
          name: macos
          path: |
            dist/*.whl
            dist/sinew-*-${{ env.TARGET }}.tar.gz
          if-no-files-found: error

  npm:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    defaults:
      run:
        working-directory: typescript
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - uses: actions/setup-node@v4
        with:
          node-version: 20

      - name: Pack the npm package, whose version the tag must name
        run: |
          npm ci --ignore-scripts
          npm pack
          test -f "sinew-${GITHUB_REF_NAME#v}.tgz"

      - uses: actions/upload-artifact@v4
        with:
          name: npm
          path: typescript/sinew-*.tgz
          if-no-files-found: error

  attach:
    needs: [build, wheel, macos, npm]
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - uses: actions/download-artifact@v5
        with: { path: dist, merge-multiple: true }

      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          # GitHub would rename a file with a tilde, which the Debian package of a pre-release has.
          for file in dist/*~*; do [ ! -e "$file" ] || mv "$file" "${file//\~/.}"; done
          (cd dist && sha256sum sinew* >SHA256SUMS)
          awk -v version="${GITHUB_REF_NAME#v}" '/^## / { inside = $2 == version; next } inside' CHANGELOG.md >notes.md

          flags=()
          if [[ $GITHUB_REF_NAME == *-* ]]; then flags+=(--prerelease); fi
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --title "Sinew ${GITHUB_REF_NAME#v}" --notes-file notes.md "${flags[@]}"

  # Apart from `publish`, because it installs tools and must not have that job's credentials.
  registry-copies:
    needs: attach
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - uses: actions/download-artifact@v5
        with: { path: dist, merge-multiple: true }

      - name: Copy the Python and npm packages under their published name, and try a wheel
        run: |
          packaging/registry-copies dist
          .ci/wheel try dist/registries/*manylinux*x86_64.whl

      - uses: actions/upload-artifact@v4
        with:
          name: registries
          path: dist/registries
          if-no-files-found: error

  publish:
    needs: registry-copies
    if: vars.PUBLISH_TO_PYPI == 'true' || vars.PUBLISH_TO_NPM == 'true' || vars.PUBLISH_IMAGE != ''
    runs-on: ubuntu-latest
    environment: registries
    permissions:
      contents: read
      id-token: write # the trusted publishing of PyPI and npm
    env:
      VERSION_TAG: ${{ github.ref_name }}
    steps:
      - name: Download the files of the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release download "$VERSION_TAG" --repo "$GITHUB_REPOSITORY" --dir dist
          (cd dist && sha256sum --check SHA256SUMS)

      - uses: actions/download-artifact@v5
        with: { name: registries, path: python }

      - name: Separate the npm package from the Python packages
        run: |
          mkdir npm
          mv python/*.tgz npm

      - name: Publish the Python package
        if: vars.PUBLISH_TO_PYPI == 'true'
        uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: python
          skip-existing: true

      - uses: actions/setup-node@v4
        if: vars.PUBLISH_TO_NPM == 'true'
        with:
          node-version: 24 # whose npm has trusted publishing

      - name: Publish the npm package
        if: vars.PUBLISH_TO_NPM == 'true'
        run: |
          tag=latest
          if [[ $VERSION_TAG == *-* ]]; then tag=next; fi
          npm publish ./npm/*.tgz --tag "$tag"

      - name: Publish the image for both processors under one tag
        if: vars.PUBLISH_IMAGE != ''
        env:
          IMAGE: ${{ vars.PUBLISH_IMAGE }}
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          version=${VERSION_TAG#v}
          docker login "${IMAGE%%/*}" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_PASSWORD"

          for architecture in amd64 arm64; do
            docker load --input "dist/sinew-image-$version-$architecture.tar.gz"
            docker tag "sinew:$version" "$IMAGE:$version-$architecture"
            docker push "$IMAGE:$version-$architecture"
          done
          docker buildx imagetools create --tag "$IMAGE:$version" "$IMAGE:$version-amd64" "$IMAGE:$version-arm64"
