#!/bin/sh
# Usage: sync-loop.sh SCHEDULE_FILE COMMAND...
#
# Runs COMMAND, which is `lockkeeper member sync`, whenever SCHEDULE_FILE says that it is due. Each sync writes the time
# of the next one to that file, in seconds since the epoch. Deleting the file requests a sync at once.
#
# A systemd timer cannot follow that schedule, which depends on the certificate's lifetime. Lockkeeper itself could, but
# a shell waits in a fraction of its memory. syncPeriodically() in src/member/sync/sync.ts is the same loop, for hosts
# without systemd.
set -eu

MIN_INTERVAL=5
POLL_INTERVAL=10
# Syncs are at most 300 s apart, and the schedule is rounded up. A longer delay means that the clock was set back.
MAX_DELAY=301

schedule_file=$1
shift

# Prints the number of seconds until the next sync. That is 0 if the schedule is missing, malformed or implausible.
seconds_until_due() {
  due=
  if [ -s "$schedule_file" ]; then
    read -r due < "$schedule_file" || due=
  fi
  case $due in
    '' | 0* | *[!0-9]*) due=0 ;;
  esac
  delay=$((due - $(date +%s)))
  if [ "$delay" -lt 0 ] || [ "$delay" -gt "$MAX_DELAY" ]; then
    delay=0
  fi
  echo "$delay"
}

# Sleeps in short steps, because another process may change the schedule.
wait_until_due() {
  while delay=$(seconds_until_due) && [ "$delay" -gt 0 ]; do
    sleep $((delay < POLL_INTERVAL ? delay : POLL_INTERVAL))
  done
}

while true; do
  # A sync that fails logs its error, and schedules its own retry.
  "$@" || true
  sleep "$MIN_INTERVAL"
  wait_until_due
done
