# Sets up a server for one of GlusterFS's test scripts.
# $1: GlusterFS's source tree. $2: the log directory. $3: the `lockstep` executable.
# $4: the parts that Lockstep replaces: `nothing`, `servers` or `all`.
source=$1 logs=$2 ours=$3 replaced=$4
hostname server
ip link set lo up
ip link add eth0 type veth peer name eth1
ip addr add 10.77.0.1/24 dev eth0
ip link set eth0 up
ip link set eth1 up

# The scripts run as root, add users and remove directories, so they get a disposable root and /dev.
mount -t tmpfs -o mode=755,size=8G scratch /run
root=/run/root
over() { # LOWER PLACE NAME
    mkdir -p "$2" /run/$3-upper /run/$3-work
    mount -t overlay -o "lowerdir=$1,upperdir=/run/$3-upper,workdir=/run/$3-work" overlay "$2"
}
over / $root root
over "$source" $root/source source
mkdir -p $root/d $root/var/log/glusterfs
mount --bind "$logs" $root/var/log/glusterfs
touch $root/usr/sbin/lockstep
mount --bind -o ro "$ours" $root/usr/sbin/lockstep
for directory in dev run tmp mnt; do mount -t tmpfs $directory $root/$directory; done
chmod 755 $root/dev $root/run $root/mnt
cp -a /dev/{null,zero,full,random,urandom,tty,fuse,loop-control,fd,stdin,stdout,stderr} $root/dev
for number in {0..47}; do mknod $root/dev/loop$number b 7 $number; done
mount -t proc proc $root/proc
mount -t sysfs -o ro sysfs $root/sys

# The scripts expect their bricks on XFS.
truncate -s 6G /run/disk
mkfs.xfs -q /run/disk
mount -o loop /run/disk $root/d

cd $root
pivot_root . mnt
umount --lazy /mnt
cd /
mkdir -p /run/lock /run/gluster /dev/shm
rm -rf /var/lib/glusterd/glusterd.info /var/lib/glusterd/vols/* /var/lib/glusterd/peers/*
printf '127.0.0.1 localhost\n10.77.0.1 server\n' >/etc/hosts

if [ "$replaced" != nothing ]; then
    # GlusterFS's client is the same executable as its servers, under another name.
    cp --remove-destination /usr/sbin/glusterfsd /usr/sbin/glusterfs
    for name in gluster glusterd glusterfsd; do ln -sf lockstep /usr/sbin/$name; done
    # The library waits for the signer and the scrubber by looking for their processes. Lockstep's bricks do that work.
    cat >>/source/tests/volume.rc <<'RC'
count_online() { ${CLI_1:-$CLI} volume status | grep "^$1 Daemon.* Y " | sort -u | wc -l; }
get_bitd_count() { count_online Bitrot; }
get_scrubd_count() { count_online Scrubber; }
# It also waits for a connection to the snapshot daemon, which Lockstep's mounts do not need.
snap_client_connected_status() { ls $M0/.snaps >/dev/null && echo 1; }
RC
    # Directories on XFS stand in for thin logical volumes.
    cat >>/source/tests/snapshot.rc <<'RC'
_setup_lvm() { :; }
_cleanup_lvm() { :; }
RC
fi
if [ "$replaced" = all ]; then
    for name in glusterfs mount.glusterfs; do ln -sf lockstep /usr/sbin/$name; done
fi

# Geo-replication needs root's passwordless login to this server.
cat >>/source/tests/geo-rep.rc <<'RC'
mkdir -p /run/sshd ~/.ssh
ssh-keygen -q -t ed25519 -N '' -f /run/key
cp /run/key.pub ~/.ssh/authorized_keys
printf 'IdentityFile /run/key\nStrictHostKeyChecking no\n' >~/.ssh/config
/usr/sbin/sshd -f /dev/null -h /run/key -o 'Subsystem=sftp internal-sftp'
RC

# What `configure` would have written.
translators=$(echo /usr/lib*/{,*/}glusterfs/*/xlator | tr ' ' '\n' | grep -vF '*' | head -1)
version=$(dirname "$translators")
cat >/source/tests/env.rc <<RC
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
export GLUSTERD_PIDFILEDIR=/var/run/gluster GLUSTERD_WORKDIR=/var/lib/glusterd
export PYTHON=/usr/bin/python3 GLUSTER_CMD_DIR=/usr/sbin GLUSTER_LIBEXECDIR=$(dirname "$version")
export GLUSTER_XLATOR_DIR=$translators RUN_NFS_TESTS=no SSL_CERT_PATH=/etc/ssl
# With these set, mkfs.xfs accepts the scripts' disks, which are smaller than its minimum of 300 MB.
export TEST_DIR=1 TEST_DEV=1 QA_CHECK_FS=1
RC
