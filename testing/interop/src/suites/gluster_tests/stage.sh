# Sets up a server for one of GlusterFS's test scripts.
# $1: GlusterFS's source tree. $2: the log directory. $3: the `lockstep` executable, or empty for GlusterFS's servers.
source=$1 logs=$2 ours=$3
hostname server
ip link set lo up
ip link add eth0 type veth peer name eth1
ip addr add 10.77.0.1/24 dev eth0
ip link set eth0 up
ip link set eth1 up

mount --bind "$logs" /var/log/glusterfs
mount -t tmpfs -o mode=755 run /run
mkdir -p /run/lock /run/gluster /run/tree
over() { # FOLDER [PLACE]: what is changed there is forgotten
    changes=/run/changes$(echo "$1" | tr / -)
    mkdir -p "$changes/upper" "$changes/work"
    mount -t overlay -o "lowerdir=$1,upperdir=$changes/upper,workdir=$changes/work" overlay "${2:-$1}"
}
over "$source" /run/tree
over /etc
over /usr/sbin
over /var/lib/glusterd
rm -rf /var/lib/glusterd/glusterd.info /var/lib/glusterd/vols/* /var/lib/glusterd/peers/*
printf '127.0.0.1 localhost\n10.77.0.1 server\n' >/etc/hosts

# Bricks get a real disk, so that O_DIRECT, xattrs and free space behave as on a server.
truncate -s 4G "$logs/disk"
mkfs.ext4 -q -F "$logs/disk"
exec 8<"$logs/disk"
rm "$logs/disk"
mount -t tmpfs mnt /mnt
mkdir -p /mnt/disk /mnt/glusterfs /mnt/nfs
mount -o loop,noatime /proc/self/fd/8 /mnt/disk
exec 8<&-

if [ -n "$ours" ]; then
    # GlusterFS's client is the same executable as its servers, under another name.
    rm /usr/sbin/glusterfs
    mv /usr/sbin/glusterfsd /usr/sbin/glusterfs
    for name in gluster glusterd glusterfsd; do ln -sf "$ours" /usr/sbin/$name; done
fi

# What `configure` would have written.
translators=$(find /usr/lib /usr/lib64 -type d -path '*/glusterfs/*/xlator' 2>/dev/null | head -1)
version=$(dirname "$translators")
cat >/run/tree/tests/env.rc <<RC
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
export GLUSTERD_PIDFILEDIR=/var/run/gluster GLUSTERD_WORKDIR=/var/lib/glusterd
export PYTHON=/usr/bin/python3 GLUSTER_CMD_DIR=/usr/sbin GLUSTER_LIBEXECDIR=$(dirname "$version")
export GLUSTER_XLATOR_DIR=$translators RUN_NFS_TESTS=no SSL_CERT_PATH=/etc/ssl
RC
