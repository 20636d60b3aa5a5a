#!/bin/bash
# A machine of its own, as far as software can tell: systemd as its first process, sshd, an address, and a disk that
# begins as this machine's. Everything is gone when this process is killed.
#
#   host.sh NAME FOLDER ADDRESS      FOLDER has `net`, the network with the bridge br0, `groups`, the
#                                    control groups, and `key.pub`
set -euo pipefail

name=$1 folder=$2 address=$3
disk=$folder/$name

if [ "${4:-}" != inside ]; then
    # systemd needs a control group that is its own to the root.
    group=$folder/groups/$(basename "$folder")-$name
    mkdir -p "$group"
    echo $$ >"$group/cgroup.procs"
    exec unshare --fork --kill-child --pid --mount --uts --ipc --cgroup --net \
        bash "$0" "$name" "$folder" "$address" inside
fi

mount --make-rprivate /
hostname "$name"
ip link add eth0 type veth peer name "to-$name" netns "$folder/net"
nsenter --net="$folder/net" ip link set "to-$name" master br0 up
ip addr add "$address/24" dev eth0
ip link set lo up
ip link set eth0 up

mkdir -p "$disk/upper" "$disk/work" "$disk/root"
mount -t overlay overlay -o "lowerdir=/,upperdir=$disk/upper,workdir=$disk/work" "$disk/root"
cd "$disk/root"

# At its first start: what this machine was told to start is not for that one.
if [ ! -e "$disk/made" ]; then
    rm -rf etc/systemd/system opt/shardline etc/shardline var/lib/shardline usr/local/bin/shardline
    mkdir -p etc/systemd/system root/.ssh
    cat >etc/systemd/system/host.target <<UNITS
[Unit]
Requires=ssh.service multi-user.target
After=ssh.service
UNITS
    ln -s /dev/null etc/systemd/system/getty.target
    : >etc/machine-id
    echo "$name" >etc/hostname
    install -m 600 "$folder/key.pub" root/.ssh/authorized_keys
    touch "$disk/made"
fi

mount -t proc proc proc
mount -t sysfs sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs dev
for device in null zero full random urandom tty; do
    touch "dev/$device"
    mount --bind "/dev/$device" "dev/$device"
done
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=0666,mode=620 devpts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
for memory in dev/shm run tmp; do
    mount -t tmpfs tmpfs "$memory"
done
chmod 1777 tmp dev/shm

mkdir -p old
pivot_root . old
cd /
umount -l old
exec env -i container=test PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    /lib/systemd/systemd --system --log-target=journal --show-status=false --unit=host.target
