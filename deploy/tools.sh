# shellcheck shell=bash
# Shared by `dist` and `test`.

fail() {
    echo "$0: $*" >&2
    exit 1
}

# need COMMAND:PACKAGE...: installs the Debian packages of missing commands. Without root, it names them.
need() {
    local tool missing=()
    for tool; do command -v "${tool%:*}" >/dev/null || missing+=("${tool#*:}"); done
    [ ${#missing[@]} -gt 0 ] || return 0
    [ "$(id -u)" = 0 ] || fail "tools are missing: sudo apt-get install ${missing[*]}"
    "$(dirname "${BASH_SOURCE[0]}")/../.ci/apt" "${missing[@]}"
}
