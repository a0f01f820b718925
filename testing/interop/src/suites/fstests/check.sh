# Prepares a target on a disposable server, and runs tests of fstests on it.
# Arguments: the stage, the target, `lockstep` or `original`, and the tests.
set -eEu
trap 'echo "cannot prepare the target: $BASH_COMMAND"' ERR
stage=$1 target=$2 implementation=$3
shift 3
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root
export TEST_DIR=/mnt/test SCRATCH_MNT=/mnt/scratch RESULT_BASE=/mailbox/results HOST_OPTIONS=/dev/null
export DM_DISABLE_UDEV=1

await() {
    until "$@" >/dev/null 2>&1; do sleep 0.5; done
}

replace() { # PROGRAM…
    [ "$implementation" = lockstep ] || return 0
    for name; do ln -sf "$stage/lockstep" "/usr/sbin/$name"; done
}

wrap() { # PROGRAM BODY
    printf '#!/bin/bash\nset -o pipefail\n%s\n' "$2" >"/usr/local/bin/$1"
    chmod +x "/usr/local/bin/$1"
}

prepare_server() {
    mkdir -p $TEST_DIR $SCRATCH_MNT /dev/shm /run/lock /mailbox/logs
    mount -t tmpfs shm /dev/shm
    ln -sfn /proc/self/fd /dev/fd
    ln -sf fd/0 /dev/stdin
    ln -sf fd/1 /dev/stdout
    ln -sf fd/2 /dev/stderr
    # Without udev, the suite would wait for it.
    wrap udevadm true
    local id=61000
    for user in fsgqa fsgqa2 123456-fsgqa; do
        id=$((id + 1))
        sed -i "/^$user:/d" /etc/passwd /etc/shadow /etc/group
        echo "$user:x:$id:$id::/home/$user:/bin/bash" >>/etc/passwd
        echo "$user:*:::::::" >>/etc/shadow
        echo "$user:x:$id:" >>/etc/group
        install -d -o $id -g $id /home/$user
    done
    for directory in glusterfs lockstep; do
        mkdir -p /var/log/$directory
        mount --bind /mailbox/logs /var/log/$directory
    done
}

start_cluster() {
    # The host may be running labs in these.
    for directory in /etc/corosync /var/lib/{corosync,pacemaker,lockstep}; do
        mount --mkdir -t tmpfs -o mode=755 state $directory
    done
    cat >/etc/corosync/corosync.conf <<END
totem {
    version: 2
    cluster_name: fstests
    secauth: off
    token: 10000
}
nodelist {
    node {
        name: server
        nodeid: 1
        ring0_addr: 10.77.0.1
    }
}
quorum {
    provider: corosync_votequorum
}
END
    if [ "$implementation" = lockstep ]; then
        setsid "$stage/lockstep" cluster daemon >/mailbox/logs/cluster.log 2>&1 &
        await "$stage/lockstep" crm configure property stonith-enabled=false
        "$stage/lockstep" crm configure primitive dlm ocf:pacemaker:controld
        "$stage/lockstep" crm -w configure clone dlms dlm
    else
        modprobe dlm
        mount -t configfs configfs /sys/kernel/config
        mkdir -p /dev/misc
        cp -a /dev/dlm* /dev/misc
        corosync
        await corosync-quorumtool -l
        dlm_controld --enable_fencing 0
        await dlm_tool status
    fi
}

prepare_gfs2() { # PROTOCOL
    export FSTYP=gfs2 TEST_DEV=$(readlink /run/test-disk) SCRATCH_DEV=$(readlink /run/scratch-disk)
    replace mkfs.gfs2 mount.gfs2 mount.fuseblk.gfs2
    if [ "$implementation" = lockstep ]; then
        # The suite compares the type in the mount table with FSTYP.
        wrap df '/bin/df "$@" | sed s/fuseblk.gfs2/gfs2/'
        wrap findmnt 'exec /bin/findmnt "${@/#gfs2/fuseblk.gfs2}"'
    else
        rm -f /usr/sbin/mount.gfs2
        modprobe gfs2
    fi
    # fsck.gfs2 reads the whole journal after each test.
    local options="-O -J 16 -p $1"
    mkfs.gfs2 -q $options -t fstests:test "$TEST_DEV"
    export MKFS_OPTIONS="$options -t fstests:scratch"
}

prepare_volumes() { # BRICKS TYPE [OPTION VALUE]…
    export FSTYP=glusterfs TEST_DEV=server:/test SCRATCH_DEV=server:/scratch
    replace gluster glusterd glusterfsd glusterfs mount.glusterfs
    rm -rf /var/lib/glusterd
    glusterd
    await gluster volume list
    for volume in test scratch; do
        mkfs.xfs -q /run/$volume-disk
        mount --mkdir /run/$volume-disk /bricks/$volume
        gluster --mode=script volume create $volume $2 $(seq -f server:/bricks/$volume/%g "$1") force
        [ $# = 2 ] || gluster --mode=script volume set $volume "${@:3}"
        gluster --mode=script volume start $volume
        await is_online $volume "$1"
    done
}

is_online() { # VOLUME BRICKS
    [ "$(gluster volume status "$1" | grep -c '^Brick.* Y ')" = "$2" ]
}

prepare_server
case $target in
gfs2) prepare_gfs2 lock_nolock ;;
gfs2-shared)
    start_cluster
    prepare_gfs2 lock_dlm
    ;;
replicated) prepare_volumes 3 'replica 3' ;;
distributed) prepare_volumes 3 '' ;;
sharded) prepare_volumes 2 '' features.shard on features.shard-block-size 4MB ;;
dispersed) prepare_volumes 3 'disperse 3 redundancy 1' ;;
esac
cd "$stage/suite"
exec ./check --exact-order "$@"
