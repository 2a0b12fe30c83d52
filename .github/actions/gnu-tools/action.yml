name: GNU tools
description: Gives a macOS runner the programs that the repository's scripts expect from Linux.

runs:
  using: composite
  steps:
    - shell: bash
      run: |
        brew install bash coreutils gnu-tar util-linux
        prefix=$(brew --prefix)
        # Only setsid: other programs of util-linux would hide those of macOS.
        ln -sf "$prefix/opt/util-linux/bin/setsid" "$prefix/bin/setsid"
        printf '%s\n' "$prefix"/opt/{coreutils,gnu-tar}/libexec/gnubin >>"$GITHUB_PATH"
