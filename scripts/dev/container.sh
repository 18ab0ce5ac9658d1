# shellcheck shell=bash
# The scripts build on Debian 12 and 13. On another Linux they do their work in a Debian container, and this file is all
# that they know of containers. scripts/demo, scripts/package and scripts/test source it in the top directory.

container_base=docker.io/library/debian:12 # the oldest glibc that the packages support
image=localhost/pgquorum-build

needs_container() { ! scripts/install-dependencies --check 2>/dev/null; }

# Sets $engine, or says what to install and fails.
find_engine() {
  local candidate installed="" install="install Podman or Docker"
  for candidate in podman docker; do
    command -v $candidate >/dev/null || continue
    installed=$candidate
    if $candidate info >/dev/null 2>&1; then
      engine=$candidate
      return 0
    fi
  done
  for candidate in zypper dnf apt; do
    if command -v $candidate >/dev/null; then install="run \`sudo $candidate install podman\`"; fi
  done
  echo "${0##*/}: this system is not Debian 12 or 13, so the work is done in a Debian container." >&2
  if [[ -n $installed ]]; then
    echo "\`$installed info\` fails for this user. Correct that, or use sudo, or $install." >&2
  else
    echo "That needs Podman or Docker: $install, and repeat the command." >&2
  fi
  return 1
}

# The image has the source in /src, and the program built. The source is copied, so the container neither needs an SELinux
# label on it nor leaves root's files in it. The dependencies have a layer of their own, which outlives a change of the source.
build_image() {
  echo "${0##*/}: this system is not Debian 12 or 13, so $engine builds the image $image" >&2
  "$engine" build --network host --tag "$image" --file - . >&2 <<TEXT
FROM $container_base
WORKDIR /src
COPY scripts/install-dependencies scripts/
COPY scripts/dev/debian-source scripts/dev/private-apt scripts/dev/debian13-libraries scripts/dev/
COPY scripts/dev/compiler scripts/dev/tools.sh scripts/dev/cmake-wheel.txt scripts/dev/
RUN scripts/install-dependencies && scripts/install-dependencies --packages
COPY . .
RUN scripts/build program
TEXT
}

# ---- scripts/demo ----

demo_container() { echo "pgquorum-demo-$(printf %s "$1" | cksum | cut -d ' ' -f 1)"; } # DIRECTORY

# demo_in_container ACTION DIRECTORY ARGUMENT...: the container lasts as long as the demo's directory, which is inside it.
# It has the host's network, where the demo listens on loopback alone.
demo_in_container() {
  local action=$1 directory=$2 name state options=(--interactive) status=0
  name=$(demo_container "$directory")
  state=$("$engine" container inspect --format '{{.State.Running}}' "$name" 2>/dev/null) || state=absent
  if [[ $state == false ]]; then # as after a reboot
    "$engine" start "$name" >/dev/null
  elif [[ $state == absent && $action == stop ]]; then
    echo "demo: nothing runs in $directory"
    return 0
  elif [[ $state == absent && $action != start && $action != once ]]; then
    echo "demo: nothing runs in $directory; start it with scripts/demo" >&2
    return 1
  elif [[ $state == absent ]]; then
    build_image
    # The shell is process 1, and reaps the orphans.
    "$engine" run --detach --name "$name" --network host --stop-signal KILL "$image" \
      bash -c 'while :; do sleep 3600 & wait; done' >/dev/null
  fi
  # Ctrl-C reaches the script only through a terminal. The nodes leave that terminal, so they outlive it.
  if [[ -t 0 && -t 1 ]]; then options+=(--tty); fi
  "$engine" exec "${options[@]}" "$name" scripts/demo "${@:3}" || status=$?
  if ! "$engine" exec "$name" test -e "$directory/.pgquorum-demo"; then
    "$engine" rm --force "$name" >/dev/null
  elif [[ $action == start && $status -eq 0 ]]; then
    printf '\n%s\n  %s\n' "The demo runs in a container, which also has psql and the files named above:" \
      "$engine exec -it $name bash"
  fi
  return "$status"
}

# ---- scripts/package ----

# package_in_container OUTPUT FORMAT...: the packages come out through a pipe, so they belong to this user.
package_in_container() {
  build_image
  mkdir -p "$1"
  # shellcheck disable=SC2016
  "$engine" run --rm --network none --env PACKAGER --env SOURCE_DATE_EPOCH "$image" \
    sh -ec 'scripts/package --build build --output /out "$@" >/dev/null; tar -C /out -c .' package "${@:2}" |
    tar -C "$1" -x --no-same-owner --no-overwrite-dir
}

# ---- scripts/test ----

# The tests make namespaces and mounts, so their container is privileged. That is for the user to start.
print_test_command() { # ARGUMENT...
  local words=(sudo "$engine" run --rm -it --privileged --init --shm-size=2g --volume /var/tmp --volume "$PWD:/clone:ro"
    "$container_base" bash -c)
  echo "test: this system is not Debian 12 or 13. This runs the tests on a copy of the clone, in a privileged container:"
  echo
  echo "  $(printf '%q ' "${words[@]}")'cp -R /clone /src && cd /src && rm -rf build* && scripts/test${*:+ $*}'"
}
