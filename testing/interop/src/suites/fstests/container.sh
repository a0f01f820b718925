# Sets up a server for fstests on the host's kernel. $1: the stage, which holds the suite and the shared directory.
# $2: `dropped` if tests may empty the host's caches.
stage=$1 caches=$2
hostname server
ip link set lo up
ip link add eth0 type veth peer name eth1
ip addr add 10.77.0.1/24 dev eth0
ip link set eth0 up
ip link set eth1 up

# The tests run as root, so they get a disposable root and /dev, and cannot change the kernel's settings.
mount -t tmpfs -o mode=755,size=12G scratch /run
root=/run/root
mkdir $root /run/upper /run/work
mount -t overlay -o lowerdir=/,upperdir=/run/upper,workdir=/run/work overlay $root
mkdir -p "$root$stage" $root/mailbox
mount --bind "$stage" "$root$stage"
mount --bind "$stage/shared" $root/mailbox
for directory in dev run mnt; do mount -t tmpfs -o mode=755 $directory $root/$directory; done
mount -t tmpfs tmp $root/tmp
cp -a /dev/{null,zero,full,random,urandom,tty,fuse} $root/dev
mount -t proc proc $root/proc
mount --bind -o ro $root/proc/sys $root/proc/sys
[ "$caches" != dropped ] || mount --bind /proc/sys/vm/drop_caches $root/proc/sys/vm/drop_caches
mount -t sysfs -o ro sysfs $root/sys

# A loop device that is detached while it is open lasts until it is closed, here by the end of init.
truncate -s 4G /run/test
# generic/312 needs 5 GiB.
truncate -s 6G /run/scratch
for disk in test scratch; do
    device=$(losetup --find --show /run/$disk)
    exec {descriptor}<"$device"
    losetup --detach "$device"
    cp -a "$device" $root/dev
    ln -s "$device" $root/run/$disk-disk
done

cd $root
pivot_root . media
umount --lazy /media
cd /
printf '127.0.0.1 localhost\n10.77.0.1 server\n' >/etc/hosts

# sync(2) would wait for every file system of the host.
cat >/usr/local/bin/sync <<'END'
#!/bin/sh
[ $# != 0 ] || set -- --file-system /mnt/test /mnt/scratch
exec /bin/sync "$@"
END
rm -f /usr/local/sbin/fsck.gfs2
printf '#!/bin/sh\nexec eatmydata /usr/sbin/fsck.gfs2 "$@"\n' >/usr/local/sbin/fsck.gfs2
chmod +x /usr/local/bin/sync /usr/local/sbin/fsck.gfs2
