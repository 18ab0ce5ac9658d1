# shellcheck shell=bash
# Finds the tools whose versions Debian's defaults do not reach. The PATH comes first. What it lacks,
# scripts/install-dependencies installs: clang 22 from Debian, and CMake and uv from PyPI into $own_tools.

own_tools=/usr/local/lib/pgquorum

# at_least VERSION COMMAND...: compares with the first number that the command prints.
at_least() {
  local found
  found=$("${@:2}" 2>/dev/null) && [[ $found =~ [0-9]+(\.[0-9]+)* ]] &&
    printf '%s\n' "$1" "${BASH_REMATCH[0]}" | sort --version-sort --check=quiet
}

# use_tool PROGRAM VERSION DIRECTORY: puts the directory on the PATH if only that has the version. Fails if neither has.
use_tool() {
  if at_least "$2" "$1" --version; then return 0; fi
  at_least "$2" "$3/$1" --version && export PATH=$3:$PATH
}

use_cmake() { use_tool cmake 4.4 $own_tools/cmake/cmake/data/bin; }
use_uv() { use_tool uv 0.14 $own_tools/uv/bin; }
