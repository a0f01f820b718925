# The steps of the suite `exports`. The arguments are a function and its own, and the environment has PROGRAM,
# PACKAGES, DISK and SERVERS.
set -eEo pipefail
trap 'echo "line $LINENO failed: $BASH_COMMAND" >&2' ERR
HERE=${BASH_SOURCE%/*}
REPOSITORY=$HERE/../../../../..
EXAMPLES=$REPOSITORY/examples
SHARED=/srv/shared
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin PYTHONDONTWRITEBYTECODE=1

# Repeats a command until it succeeds, for at most $1 seconds.
await() {
    local end=$((SECONDS + $1))
    shift
    until "$@" >/run/awaited.$$ 2>&1; do
        if ((SECONDS > end)); then
            echo "timed out: $*"
            cat /run/awaited.$$
            if [ -e /run/systemd/system ]; then timeout 20 crm status || true; journalctl --no-pager --lines=30; fi
            return 1
        fi >&2
        sleep 0.5
    done
}

# Whether the output of a command matches the pattern $1.
says() {
    local output
    output=$("${@:2}")
    echo "$output"
    [[ $output =~ $1 ]]
}

install_packages() {
    rm -f /var/lib/man-db/auto-update
    printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
    chmod +x /usr/sbin/policy-rc.d
    DEBIAN_FRONTEND=noninteractive dpkg --force-unsafe-io --force-confold --install "$PACKAGES/$1"/*.deb
    rm /usr/sbin/policy-rc.d
}

# Guests

# Runs as process 1. It installs Lockstep as the lab does, and starts systemd without the host's services.
boot_guest() {
    trap 'poweroff -f' EXIT
    modprobe fuse
    ln -sf ubda "$DISK"
    rm -rf /etc/systemd/system/* /etc/fstab /etc/rc?.d /etc/hostname /.dockerenv
    mkdir -p /etc/systemd/system-generators /usr/local/lib/systemd/system
    for generator in /lib/systemd/system-generators/*; do ln -s /dev/null "/etc/systemd/system-generators/${generator##*/}"; done
    ln -sf "$PROGRAM" /usr/bin/lockstep
    ln -sf "$PROGRAM" /usr/local/bin/lockstep
    lockstep --names | while read -r name directory; do
        case $directory in lib/ocf/*) directory=/usr/$directory ;; *) directory=/usr/local/$directory ;; esac
        case $name in mount.*) directory=/sbin ;; esac
        [ -d "$directory" ] || mkdir -p "$directory"
        ln -sf /usr/bin/lockstep "$directory/$name"
    done
    cp "$REPOSITORY"/crates/lockstep/units/*.service /usr/local/lib/systemd/system
    sed -i 's,@LOCKSTEP@,/usr/bin/lockstep,g' /usr/local/lib/systemd/system/*
    printf '[Unit]\nWants=systemd-journald.service dbus.socket\n' >/etc/systemd/system/guest.target
    printf '[Unit]\nDescription=No initialization\n' >/etc/systemd/system/sysinit.target
    rm -rf /lib/systemd/system/{sysinit,sockets,local-fs}.target.wants
    cat >/usr/local/sbin/fence_guest <<'END'
#!/bin/sh
while read -r line; do case $line in action=*) action=${line#*=} ;; nodename=*) victim=${line#*=} ;; esac; done
case $action in off | reboot) test -e "/mailbox/$victim-is-off" ;; esac
END
    chmod +x /usr/local/sbin/fence_guest
    exec /lib/systemd/systemd --unit=guest.target
}

await_boot() {
    await 120 systemctl is-active guest.target
}

# Storage

configure_storage() {
    rm -rf /etc/corosync /etc/drbd.d /var/lib/glusterd /var/lib/pacemaker/cib
    (cd "$EXAMPLES/$1/etc" && for file in corosync crm.conf drbd.conf drbd.d fstab hosts; do
        [ ! -e $file ] || cp -r $file /etc
    done)
    mkdir -p $SHARED
    [ -e /etc/crm.conf ] || return 0
    (umask 077 && printf %0256d 0 >/etc/corosync/authkey)
    [ -e /usr/bin/lockstep ] || ln -s /usr/local/bin/lockstep /usr/bin
    if [ -e /mailbox ]; then
        sed -i 's/fence_openstack/fence_guest/; s/params auth_url=.*/params \\/' /etc/crm.conf
    else
        sed -i 's,https://cloud.example,http://127.0.0.1,' /etc/crm.conf
    fi
    # As the manual says, Ganesha needs two options that the kernel's server does not.
    if [ -e /usr/bin/ganesha.nfsd ]; then
        sed -i 's/noatime,localflocks/&,dirsync/' /etc/crm.conf
    else
        sed -i 's/,stable-offsets//' /etc/crm.conf
    fi
}

start_cluster() {
    systemctl start corosync
    await 120 says "Online: . $SERVERS " crm status
}

load() {
    crm configure load update "/etc/$1"
}

start_mirror() {
    start_cluster
    drbdadm create-md r0
    drbdadm up r0
    await 120 says Connected drbdadm cstate r0
}

create_gfs2() {
    drbdadm new-current-uuid --clear-bitmap r0
    await 60 drbdadm primary r0
    mkfs.gfs2 -O -p lock_dlm -t shared:data -j 2 -J 8 /dev/drbd0
    await 60 drbdadm secondary r0
}

start_pool() {
    mkfs.ext4 -q "$DISK"
    mount --mkdir "$DISK" /bricks
    systemctl start glusterd
}

create_volume() {
    for peer in bravo charlie; do await 60 gluster peer probe $peer; done
    await 60 says '(in Cluster .Connected.*){2}' gluster peer status
    # The example's comments have the commands.
    sed -n 's/^# gluster/gluster/p' /etc/fstab | bash -e
    gluster volume start data
}

mount_storage() {
    systemctl daemon-reload
    [ ! -e /etc/drbd.d/r0.res ] || systemctl start drbd
    await 120 systemctl start srv-shared.mount
}

remount_for_nfs() {
    umount $SHARED
    if [ -e /etc/drbd.d/r0.res ]; then mount $SHARED; else mount -o stable-offsets $SHARED; fi
}

handles() {
    python3 "$HERE/file_handles.py" "$@"
}

# NFS

# The user of nfs_client.py. The kernel's server looks up its groups.
add_nfs_user() {
    echo 'writer:x:1500:1500::/:/bin/false' >>/etc/passwd
    printf 'writer:x:1500:\nteam:x:1600:writer\n' >>/etc/group
}

install_nfsd() {
    install_packages nfsd
    systemctl disable nfs-server
    systemd-tmpfiles --create rpcbind.conf
    systemctl start rpcbind
    add_nfs_user
    cp -r "$EXAMPLES"/nfs/etc/{crm-nfs.conf,nfs.conf.d,systemd} /etc
    systemctl daemon-reload
}

install_ganesha() {
    install_packages ganesha
    systemctl disable nfs-ganesha
    cp -r "$EXAMPLES"/ganesha/etc/{crm-nfs.conf,ganesha} /etc
}

create_export() {
    mkdir --mode=1777 $SHARED/export
    install -d -m 770 -g 1600 $SHARED/export/team
    install -m 711 /bin/true $SHARED/export/program
    mkdir --mode=777 $SHARED/export/many
    (cd $SHARED/export/many && seq -f 'a-name-that-fills-the-replies-%g' 600 | xargs touch)
}

start_nfs() {
    load crm.conf
    await 180 mountpoint $SHARED
    create_export
    load crm-nfs.conf
}

nfs_node() {
    await 180 says 'IPaddr2.:.*Started|Failed Resource' crm status
    expect_no_failed_action >&2
    crm_resource --locate --resource address | awk '{ print $NF }'
}

grace_period() {
    if [ -e /usr/bin/ganesha.nfsd ]; then
        sed -n 's/ *Grace_Period = \(.*\);/\1/p' /etc/ganesha/ganesha.conf
    else
        cat /proc/fs/nfsd/nfsv4gracetime
    fi
}

# Standby also unmounts the file system, so the server must have let go of it.
move_nfs() {
    crm node standby
    await 180 eval "! mountpoint $SHARED"
    await 180 eval "says 'running on' crm_resource --locate --resource address && ! says $HOSTNAME crm_resource --locate --resource address"
    crm node online
    await 180 mountpoint $SHARED
    [ ! -e /etc/drbd.d/r0.res ] || await 60 says UpToDate/UpToDate drbdadm dstate r0
}

expect_no_failed_action() {
    if says 'Failed Resource' crm status; then
        journalctl --no-pager --lines=60
        return 1
    fi
}

mount_nfs() {
    modprobe --all nfs nfsv4
    mount --mkdir --internal-only -t nfs4 -o vers=4.2,timeo=100,addr=10.0.0.9,clientaddr=10.0.0.5 10.0.0.9:/ /mnt/nfs
}

nfs_client() {
    python3 "$HERE/nfs_client.py" "$@"
}

start_writer() {
    setsid python3 "$HERE/nfs_client.py" write >/run/writer.log 2>&1 &
    nfs_client await_writer
}

stop_writer() {
    nfs_client stop_writer
    umount /mnt/nfs
}

expect_lock() {
    await 1 says "$1" nfs_client probe_lock
}

# NFS within one guest

kernel_release() {
    echo "Linux $(uname -r)"
}

mount_local_gfs2() {
    modprobe fuse
    mkdir -p $SHARED
    "$PROGRAM" mkfs.gfs2 -O -p lock_nolock -J 8 /dev/ubda 16384
    "$PROGRAM" mount.gfs2 /dev/ubda $SHARED -o noatime,commit=600
}

mount_remote_volume() {
    modprobe fuse
    mkdir -p $SHARED
    cp "$EXAMPLES/smb/etc/hosts" /etc
    "$PROGRAM" mount.glusterfs alpha:/data $SHARED -o acl,localflocks
}

serve_to_itself() {
    for package in "$PACKAGES"/nfsd/*.deb; do dpkg-deb --fsys-tarfile "$package" | tar -xC / --keep-directory-symlink; done
    create_export
    modprobe nfsd
    mount -t nfsd nfsd /proc/fs/nfsd
    ip address add 10.0.0.9/24 dev vec0
    exportfs -i -o rw,no_subtree_check,fsid=0 10.0.0.0/24:$SHARED/export
    rpc.mountd --no-nfs-version 3
    rpc.nfsd --no-nfs-version 3 --grace-time 10 --lease-time 10
    mount_nfs
}

# A copy of the disk is what a power cut would leave.
expect_durable_metadata() {
    local change check device
    while IFS=: read -r change check; do
        (cd /mnt/nfs && eval "$change")
        dd if=/dev/ubda of=/tmp/copy bs=1M count=64 iflag=direct
        device=$(losetup --find --show /tmp/copy)
        "$PROGRAM" mount.gfs2 "$device" /media
        (cd /media/export && eval "$check")
        umount /media
        losetup --detach "$device"
    done <<'END'
mkdir made:test -d made
chmod 705 made:says 705 stat -c %a made
END
}

# The client keeps a handle of a directory that the server's kernel has forgotten.
open_and_evict() {
    mkdir -p /mnt/nfs/deep/er
    touch /mnt/nfs/deep/er/inside
    mkfifo /run/outage
    (cd /mnt/nfs/deep/er && read -r </run/outage && ls; echo "status $?") >/run/listing 2>&1 &
    await 60 says deep/er readlink /proc/$!/cwd
    echo 2 >/proc/sys/vm/drop_caches
}

kill_brick() {
    kill -KILL "$(cat /run/gluster/vols/data/*-bricks-data.pid)"
}

read_during_outage() {
    echo >/run/outage
    sleep 5
    says '^$' cat /run/listing
}

restart_bricks() {
    gluster volume start data force
}

expect_read() {
    await 120 says status cat /run/listing
    says '^inside.status 0$' cat /run/listing
}

# SMB

CREDENTIALS=--user=writer%secret

install_samba() {
    install_packages samba
    systemctl disable smbd nmbd winbind samba-ad-dc
    useradd --uid 1500 writer
}

create_share() {
    install -d -o writer $SHARED/share
}

# Some tests crash smbd while it holds a lock. Its record would deny oplocks to the next file with that inode number.
empty_share() {
    ctdb wipedb brlock.tdb
    find $SHARED/share -mindepth 1 -delete
}

start_ctdb() {
    cp -r "$EXAMPLES"/smb/etc/{ctdb,samba,systemd} /etc
    # A container may not use real-time priority.
    printf '[legacy]\n    realtime scheduling = false\n' >>/etc/ctdb/ctdb.conf
    systemctl daemon-reload
    ctdb event script enable legacy 50.samba
    systemctl start ctdb
    await 90 ctdb nodestatus all
    await 60 says '10.0.0.9 [01].10.0.0.10 [01]' ctdb ip
}

add_smb_user() {
    printf 'secret\nsecret\n' | smbpasswd -a -s writer
}

# Runs on both nodes at once. Each must see the other's writes under the lock, which doubles its increment.
play_ping_pong() {
    local file=$SHARED/ping-pong$# log=/run/ping-pong
    touch "$file-$HOSTNAME"
    await 30 test -e "$file-alpha" -a -e "$file-bravo"
    timeout 12 stdbuf -o0 ping_pong "$@" "$file" 3 >$log 2>&1 || [ $? = 124 ]
    # A node plays alone before the other starts and after it ends.
    local increments=$(grep -ao 'data increment = [0-9]*' $log | awk '{ printf "%s ", $NF }')
    local rates=$(tr '\r' '\n' <$log | sed -n '/increment = 2/,/increment = 1/p' | awk '/locks.sec/ { print $1 }' | sort -n)
    if ! [[ $increments =~ ^(1 )?2\ (1 )?$ ]] || (($(wc -l <<<"$rates") < 5)) || grep -q failed $log; then
        head -c 2000 $log
        return 1
    fi
    sed -n 3p <<<"$rates"
}

smb() {
    smbclient "//$1/share" $CREDENTIALS --timeout=5 --command="$2"
}

use_both_nodes() {
    cd /run
    head -c 5M /dev/urandom >sent
    smb 10.0.0.2 'put sent'
    smb 10.0.0.3 'get sent received'
    cmp sent received
    # A file that is open on one node cannot be deleted on the other.
    smb 10.0.0.2 'put sent busy'
    mkfifo commands
    stdbuf -o0 smbclient //10.0.0.2/share $CREDENTIALS <commands >held 2>&1 &
    exec 3>commands
    echo 'open busy' >&3
    await 30 says 'open file' cat held
    says NT_STATUS_SHARING_VIOLATION eval "smb 10.0.0.3 'del busy' 2>&1 || true"
    exec 3>&-
    wait
    smb 10.0.0.3 'del busy'
    says NT_STATUS_NO_SUCH_FILE eval "smb 10.0.0.2 'ls busy' 2>&1 || true"
}

ctdb_leader() {
    local nodes=(alpha bravo)
    echo "${nodes[$(ctdb leader)]}"
}

await_both_addresses() {
    cd /run
    for address in 10.0.0.9 10.0.0.10; do
        await 240 smb $address "put sent via-$address"
        smb $address "get sent again"
        cmp sent again
    done >&2
    echo $SECONDS
}

expect_both_addresses() {
    says '10.0.0.9/' ip address
    says '10.0.0.10/' ip address
}

# All but the benchmarks and probes, which judge nothing, and the groups that wait for a person or a special server.
torture_groups() {
    smbtorture --list | sed -n 's/^smb2\.\([^.]*\).*/\1/p' | uniq |
        grep -vxE 'aio_delay|change_notify_disabled|bench|scan|maxfid|hold-oplock|hold-sharemode|check-sharemode'
}

# A group ends when a test has been silent for 100 s. Its other tests then count as not passed.
torture() {
    cd /run
    : >"torture-$1"
    timeout 550 stdbuf -oL smbtorture //10.0.0.2/share $CREDENTIALS --seed=1 "smb2.$1" >>"torture-$1" 2>&1 &
    while [ -e /proc/$! ]; do
        ((EPOCHSECONDS - $(stat -c %Y "torture-$1") < 100)) || kill $! || true
        sleep 0.5
    done
    sed -nE 's/^((success|failure|error|skip): [^[]*[^[ ]).*/\1/p' "torture-$1"
}

"$@"
