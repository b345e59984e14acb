# Boots a machine for machines.ts: runs systemd as PID 1 on an overlay of the real root file system.
# Usage: boot.sh DIRECTORY HOSTNAME ADDRESS CGROUP_NAME [kubelet] (the cgroup name must be unique)
# The machine's disk is mounted at DIRECTORY/disks/system. A disk at DIRECTORY/disks/data becomes its /var/lib.
# With `kubelet`, the machine gets cgroup controllers, and its services cannot set host-wide sysctls or load modules.
set -e
cgroup_root=/sys/fs/cgroup/unified
[ -d "$cgroup_root" ] || cgroup_root=/sys/fs/cgroup
cgroup=$cgroup_root/$4
launcher_cgroup=$cgroup
v1_controllers=

# Moves this process to a child of its cgroup in the v1 hierarchy of the controller $1, and names that child $2.
join_v1_cgroup () {
  parent=/sys/fs/cgroup/$1$(grep -E "[:,]$1[:,]" /proc/self/cgroup | cut -d: -f3)
  mkdir -p "$parent/$2"
  if [ "$1" = cpuset ]; then
    for file in cpuset.cpus cpuset.mems; do cat "$parent/$file" > "$parent/$2/$file"; done
  fi
  echo $$ > "$parent/$2/cgroup.procs"
}

if [ "$5" = kubelet ]; then
  # A v2 cgroup either contains processes or delegates controllers. So start with a new one, and leave it empty.
  [ ! -d "$cgroup" ] || find "$cgroup" -depth -type d -delete
  launcher_cgroup=$cgroup/init.scope
  # In the hybrid layout, the controllers exist only in cgroup v1.
  [ "$cgroup_root" = /sys/fs/cgroup ] || v1_controllers='blkio cpu cpuacct cpuset devices freezer memory pids systemd'
  for controller in $v1_controllers; do join_v1_cgroup "$controller" "$4"; done
fi
mkdir -p "$launcher_cgroup"
echo $$ > "$cgroup/cgroup.procs"
exec unshare --cgroup sh -ec 'echo $$ > "$0/cgroup.procs"; exec "$@"' "$launcher_cgroup" \
  unshare --mount --uts --ipc --pid --fork --kill-child sh -ec '
  role=$4
  v1_controllers=$5
  hostname "$2"
  mkdir -p "$1/disks/system/changes" "$1/disks/system/work" "$1/log" "$1/root"
  if [ ! -e "$1/disks/system/changes/root" ]; then
    # Hide the cache of the real host with a whiteout. Deleting it is slow, and fails while a build writes to it.
    mkdir "$1/disks/system/changes/root"
    chmod --reference=/root "$1/disks/system/changes/root"
    mknod "$1/disks/system/changes/root/.cache" c 0 0
  fi
  mount -t overlay overlay -o "lowerdir=/,upperdir=$1/disks/system/changes,workdir=$1/disks/system/work" "$1/root"
  cd "$1/root"
  if [ ! -e etc/booted ]; then
    # Remove the services, the Node installation and the state inherited from the real host.
    rm -rf etc/systemd/system/* lib/systemd/system/*.wants lib/systemd/system-generators etc/init.d etc/rc*.d
    rm -rf usr/bin/node usr/bin/npm usr/bin/npx usr/local/bin/* var/lib/lockkeeper var/lib/etcd
    # The real host may let anyone write here, as a GitHub runner does. The installer refuses such a directory.
    chmod 755 opt usr/local/bin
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
  # Flush the set-up above, and whatever the test has changed while the machine was off.
  sync --file-system "$1/disks/system"
  [ ! -d "$1/disks/data" ] || mount --bind "$1/disks/data" var/lib
  # The log stays off the disks. A power cut would lose its end, and each fsync of journald would flush other changes.
  mount --bind "$1/log" var/log/journal
  mount -t proc proc proc
  mount -t sysfs sysfs sys
  if [ -z "$v1_controllers" ]; then
    mount -t cgroup2 cgroup sys/fs/cgroup
  else
    mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
    mkdir sys/fs/cgroup/unified
    mount -t cgroup2 cgroup sys/fs/cgroup/unified
    for controller in $v1_controllers; do
      options=$controller
      [ "$controller" != systemd ] || options=none,name=systemd
      mkdir "sys/fs/cgroup/$controller"
      mount -t cgroup -o "$options" cgroup "sys/fs/cgroup/$controller"
    done
  fi
  for mountpoint in dev run tmp; do mount -t tmpfs tmpfs "$mountpoint"; done
  for device in "null 1 3" "zero 1 5" "full 1 7" "random 1 8" "urandom 1 9" "tty 5 0"; do
    set -- $device
    mknod -m 666 "dev/$1" c "$2" "$3"
  done
  ln -s /proc/self/fd dev/fd
  mkdir dev/pts
  mount -t devpts devpts dev/pts -o newinstance,ptmxmode=0666
  ln -s pts/ptmx dev/ptmx
  drop_capabilities=
  if [ "$role" = kubelet ]; then
    # Only the network settings belong to the machine. The others are those of the real host.
    mount --bind proc/sys/net proc/sys/net
    mount --rbind proc/sys proc/sys
    mount -o remount,bind,ro proc/sys
    # The kubelet exits unless it can change these, so it gets copies.
    mkdir run/sysctl
    for setting in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops \
      kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
      [ -e "proc/sys/$setting" ] || continue
      copy=run/sysctl/${setting##*/}
      cat "proc/sys/$setting" > "$copy"
      mount --bind "$copy" "proc/sys/$setting"
    done
    # It also requires a kernel log.
    ln -s null dev/kmsg
    # k0s runs modprobe.
    drop_capabilities="setpriv --bounding-set=-sys_module"
  fi
  mkdir -p mnt
  pivot_root . mnt
  umount -l mnt
  exec $drop_capabilities env -i container=test PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    /lib/systemd/systemd --unit=multi-user.target --show-status=no
' boot "$1" "$2" "$3" "$5" "$v1_controllers"
