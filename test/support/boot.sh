# Boots a machine for machines.ts: runs systemd as PID 1 on an overlay of the real root file system.
# Usage: boot.sh DIRECTORY HOSTNAME ADDRESS CGROUP_NAME (the cgroup name must be unique)
set -e
cgroup_root=/sys/fs/cgroup/unified
[ -d "$cgroup_root" ] || cgroup_root=/sys/fs/cgroup
mkdir -p "$cgroup_root/$4"
echo $$ > "$cgroup_root/$4/cgroup.procs"
exec unshare --mount --uts --ipc --pid --cgroup --fork --kill-child sh -ec '
  hostname "$2"
  mkdir -p "$1/changes" "$1/work" "$1/root"
  mount -t overlay overlay -o "lowerdir=/,upperdir=$1/changes,workdir=$1/work" "$1/root"
  cd "$1/root"
  if [ ! -e etc/booted ]; then
    # Remove the services, the Node installation and the state inherited from the real host.
    rm -rf etc/systemd/system/* lib/systemd/system/*.wants lib/systemd/system-generators etc/init.d etc/rc*.d
    rm -rf usr/bin/node usr/bin/npm usr/bin/npx usr/local/bin/* var/lib/lockkeeper var/lib/etcd root/.cache
    mkdir -p etc/systemd/system/sysinit.target.wants
    # journal-flush persists the journal, so that it survives a power failure.
    for service in journald journal-flush; do
      ln -s "/lib/systemd/system/systemd-$service.service" etc/systemd/system/sysinit.target.wants/
    done
    mkdir -p var/log/journal
    # Without a machine ID, systemd assumes a first boot and enables all services.
    tr -d - < /proc/sys/kernel/random/uuid > etc/machine-id
    echo "$2" > etc/hostname
    printf "127.0.0.1 localhost\n%s %s\n" "$3" "$2" > etc/hosts
    touch etc/booted
  fi
  mount -t proc proc proc
  mount -t sysfs sysfs sys
  mount -t cgroup2 cgroup sys/fs/cgroup
  for mountpoint in dev run tmp; do mount -t tmpfs tmpfs "$mountpoint"; done
  for device in "null 1 3" "zero 1 5" "full 1 7" "random 1 8" "urandom 1 9" "tty 5 0"; do
    set -- $device
    mknod -m 666 "dev/$1" c "$2" "$3"
  done
  ln -s /proc/self/fd dev/fd
  mkdir dev/pts
  mount -t devpts devpts dev/pts -o newinstance,ptmxmode=0666
  ln -s pts/ptmx dev/ptmx
  mkdir -p mnt
  pivot_root . mnt
  umount -l mnt
  exec env -i container=test PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    /lib/systemd/systemd --unit=multi-user.target --show-status=no
' boot "$@"
