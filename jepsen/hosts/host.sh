# The first process of a host: mounts its disks, waits for its network, and runs the agent as systemd would, again and
# again. Arguments: directory of the host, command of the agent...
set -eu
directory=$1
shift
for image in "$directory"/disks/*.image; do
  mount -o loop,discard "$image" "${image%.image}"
  rm -f "${image%.image}/filler" # of the fault disk-full
done
for memory in "$directory/run" /dev/shm; do # gone after a reboot
  mount -t tmpfs -o mode=1777 none "$memory"
done
if [ -e "$directory/at-boot" ]; then # what a fault has left
  sh "$directory/at-boot" >>"$directory/log" 2>&1 || true
  rm "$directory/at-boot"
fi
read -r _ # the network is there
cd /
while :; do
  while [ -e "$directory/run/no-agent" ]; do sleep 0.2; done
  "$@" >>"$directory/log" 2>&1 </dev/null && status=0 || status=$?
  echo "---- the agent ended with $status; started again in a second" >>"$directory/log"
  sleep 1
done
