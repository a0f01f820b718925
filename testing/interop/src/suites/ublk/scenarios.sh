# The steps of the suite `ublk` on Lockstep's node. A scenario begins and ends with r0 as Primary.
set -eux
export PATH=/run/ours:$PATH
LOG=/var/log/lockstep/drbd.log
trap '[ $? = 0 ] || { tail -n 15 $LOG; dmesg | tail -n 10; }' EXIT

# `set -e` ignores the status of a command after `!`.
fails() { if "$@"; then exit 1; fi; }

await() (
    set +x
    for _ in $(seq 200); do
        if eval "$1"; then exit 0; fi
        sleep 0.3
    done
    exit 1
)

kernel_name() { basename "$(readlink "/sys/dev/block/$(stat -c %Hr:%Lr /dev/drbd0)")"; }
in_sync() { await '[ "$(drbdsetup dstate 0)" = UpToDate/UpToDate ]'; }
worker() { pgrep -f '[d]rbd worker'; }
read_block() { dd if=/dev/drbd0 of=/dev/null bs=4k count=1 iflag=direct status=none; }
write_block() { dd if=/dev/urandom of=/dev/drbd0 bs=4k count=1 oflag=direct status=none; }
writes() { awk '{ print $5 }' "/sys/block/$(kernel_name)/stat"; }

verified_load() {
    fio --name=load --filename=/dev/drbd0 --direct=1 --ioengine=libaio --rw=randwrite --verify=crc32c --verify_fatal=1 \
        --verify_state_save=0 --output=/tmp/fio "$@"
}

prepare() {
    rmmod drbd
    rm /dev/drbd0
    modprobe ublk_drv
}

create() {
    drbdadm create-md --force r0
    drbdadm up r0
    await '[ "$(drbdsetup cstate 0)" = Connected ]'
    drbdadm new-current-uuid --clear-bitmap r0/0
    in_sync
    drbdadm primary r0
}

rejoin() {
    drbdadm up r0
    in_sync
    drbdadm primary r0
}

# Takes the resource down, and starts another daemon with the given value of LOCKSTEP_DRBD_FRONTEND.
rejoin_with() {
    drbdadm down r0
    pkill -f '[d]rbd daemon' || true
    await '! pgrep -f "[d]rbd (daemon|worker)"'
    LOCKSTEP_DRBD_FRONTEND=$1 drbdadm up r0
    in_sync
    drbdadm primary r0
}

settle() {
    in_sync
    sync /dev/drbd0
    [ "$(echo /sys/block/ublkb*)" = "/sys/block/$(kernel_name)" ]
    [ "$(ls /sys/class/ublk-char | wc -l)" = 1 ]
    dmesg | fails grep -E 'BUG|WARNING: CPU|Call Trace'
}

data() {
    verified_load --bsrange=512-64k --iodepth=200 --size=16m --fsync=100
    verified_load --bs=3m --iodepth=16 --size=60m
    blkdiscard --force --offset 4096 --length 40M /dev/drbd0
    blkdiscard --force --zeroout --offset 40M --length 9M /dev/drbd0
    cmp --ignore-initial=4096 --bytes=$((49 * 1048576 - 4096)) /dev/drbd0 /dev/zero
    fails cmp --silent --bytes=4096 /dev/drbd0 /dev/zero
    fails cmp --silent --ignore-initial=49M --bytes=512 /dev/drbd0 /dev/zero
}

# A forced detach sends a read that waits for the disk to the peer.
hung_disk() {
    disk=$(drbdadm sh-ll-dev r0)
    drbdadm down r0
    modprobe dm-mod
    export DM_DISABLE_UDEV=1
    await 'dmsetup create hung --table "0 $(blockdev --getsz /dev/ubda) linear /dev/ubda 0"'
    ln -sfn mapper/hung "$disk"
    rejoin
    dmsetup suspend --nolockfs hung
    rm -f /tmp/read
    (dd if=/dev/drbd0 of=/dev/null bs=1M count=1 iflag=direct && touch /tmp/read) &
    await "[ \$(awk '{ print \$1 }' /sys/block/$(kernel_name)/inflight) -gt 0 ]"
    drbdadm detach --force r0
    await '[ -e /tmp/read ]'
    dmsetup resume hung
    await 'drbdadm attach r0'
    in_sync
    drbdadm down r0
    await 'dmsetup remove hung'
    ln -sfn ubda "$disk"
    rejoin
}

roles() {
    exec 3</dev/drbd0
    drbdadm secondary r0 2>&1 3<&- | grep 'held open'
    write_block
    exec 3<&-
    echo cached >/dev/drbd0
    drbdadm secondary r0
    refuses_io
    drbdadm primary r0
    [ "$(head -n 1 /dev/drbd0)" = cached ]

    # An open device does not keep a Secondary up.
    drbdadm secondary r0
    exec 3</dev/drbd0
    drbdadm down r0 3<&-
    exec 3<&-
    await '[ -z "$(ls /sys/class/ublk-char)" ]'
    ls /dev /run/lockstep/drbd | fails grep -E '^(ublk[bc]|drbd0|minor-)'
    drbdadm up r0
    refuses_io
    in_sync
    drbdadm primary r0
}

# The state of a Secondary's device.
refuses_io() {
    kernel_name | grep ^ublkb
    [ "$(blockdev --getsize64 /dev/drbd0)" -gt 0 ]
    fails read_block
    fails head -c 1 /dev/drbd0
    fails write_block
    fails dd if=/dev/zero of=/dev/drbd0 bs=4k count=1
    fails blkdiscard --force /dev/drbd0
}

# Changes whenever the kernel makes a disk.
disk_sequence() { cat "/sys/block/$(kernel_name)/diskseq"; }

secondary() {
    mkfs.ext4 -q -F /dev/drbd0
    drbdadm secondary r0
    fails mount /dev/drbd0 /mnt
    lockstep mount.gfs2 /dev/drbd0 /mnt 2>&1 | grep Secondary
    drbdsetup new-resource upper
    drbdsetup new-minor upper 10 0
    drbdsetup attach 10 /dev/drbd0 /dev/drbd0 internal 2>&1 | grep 'Read-only'
    drbdsetup down upper
    udevadm test "/sys/block/$(kernel_name)" 2>&1 | fails grep SYSTEMD_ALIAS=
    before=$(disk_sequence)
    drbdadm secondary r0
    chmod 604 /dev/drbd0

    # The promotion must not write what a Secondary's page cache has taken.
    blockdev --setrw /dev/drbd0
    exec 3<>/dev/drbd0
    dd if=/dev/zero bs=4k count=1 >&3
    drbdadm primary r0 3<&-
    exec 3<&-
    e2fsck -fn /dev/drbd0
    [ "$(disk_sequence) $(stat -c %a /dev/drbd0)" = "$before 604" ]
    udev

    drbdadm secondary r0
    # A promotion replaces a device that has other properties.
    drbdsetup disk-options 0 --discard-zeroes-if-aligned=no
    drbdadm primary r0
    [ "$(cat "/sys/block/$(kernel_name)/queue/discard_max_bytes")" = 0 ]
    write_block
    drbdadm down r0
    rejoin
}

secondary_restarts() {
    drbdadm secondary r0
    before=$(disk_sequence)
    for restart in 'kill -9 $old' 'lockstep drbd upgrade'; do
        old=$(worker)
        eval "$restart"
        await '[ "$(worker || echo $old)" != $old ]'
        in_sync
        refuses_io
    done
    drbdadm primary r0
    kill -9 "$(worker)"
    write_block
    [ "$(disk_sequence)" = "$before" ]
}

worker_restarts() {
    start_load
    for restart in 'kill -9 $old' 'lockstep drbd upgrade' 'kill -9 $old'; do
        await "[ \$(writes) -gt $(($(writes) + 50)) ]"
        old=$(worker)
        eval "$restart"
        await '[ "$(worker || echo $old)" != $old ]'
        in_sync
    done
    touch /tmp/stop
    wait $!
}

# Without a supervisor nothing is resumed. The next daemon must fail the waiting requests.
daemon_lost() {
    kill -9 "$(pgrep -f '[d]rbd daemon')" "$(worker)"
    await '! worker'
    read_block &
    sleep 2
    rejoin
    fails wait $!

    # A supervisor that ends without its worker fails them itself.
    exec 3<>/dev/drbd0
    kill -STOP "$(worker)"
    kill "$(pgrep -f '[d]rbd daemon')"
    sleep 2
    kill -9 "$(worker)"
    await '[ -z "$(ls /sys/class/ublk-char)" ]'
    # Linux gives a removed disk the size 0, so a new read finds its end.
    [ "$(head -c 1 <&3 | wc -c)" = 0 ]
    fails dd if=/dev/zero bs=4k count=1 >&3
    exec 3<&-
    rejoin
}

io_errors() {
    # Primary with the peer's data alone, then with none.
    drbdadm detach r0
    read_block
    drbdadm disconnect --force r0
    fails read_block
    fails write_block
    drbdadm down r0
    rejoin
}

resize() {
    whole=$(blockdev --getsize64 /dev/drbd0)
    exec 3</dev/drbd0
    drbdsetup resize 0 --size=32M
    await '[ $(blockdev --getsize64 /dev/drbd0) = 33554432 ]'
    drbdsetup resize 0
    await '[ $(blockdev --getsize64 /dev/drbd0) = $whole ]'
    verified_load --bs=64k --offset=60m --size=2m
}

gfs2() {
    lockstep mkfs.gfs2 -O -p lock_nolock -J 8 /dev/drbd0
    lockstep mount.gfs2 /dev/drbd0 /mnt
    grep -z 'MIRROR=/run/lockstep/drbd/drbd0.nbd' "/proc/$(pgrep -f 'gfs2 --[w]orker')/environ"
    cp /usr/bin/fio /mnt
    fails drbdadm secondary r0
    umount /mnt
    /usr/sbin/fsck.gfs2 -n /dev/drbd0
    mount -i -t gfs2 /dev/drbd0 /mnt
    cmp /usr/bin/fio /mnt/fio
    umount /mnt
}

udev() {
    udevadm test "/sys/block/$(kernel_name)" 2>&1 | grep 'SYSTEMD_ALIAS=/dev/drbd0 /dev/drbd/by-res/r0'
    udevadm test "/sys/block/$(kernel_name)" 2>&1 | grep 'UDEV_DISABLE_PERSISTENT_STORAGE_RULES_FLAG=1'
}

fallback() {
    rejoin_with loop
    kernel_name | grep ^loop
    await 'rmmod ublk_drv'
    rejoin_with ublk
    kernel_name | grep ^loop
    grep 'ublk is not available.*ublk_drv' $LOG
    : >$LOG
    rejoin_with ''
    kernel_name | grep ^loop
    fails grep 'ublk is not available' $LOG

    # A loop device outlasts an upgrade, and ends with the demotion.
    modprobe ublk_drv
    exec 3<>/dev/drbd0
    lockstep drbd upgrade 3<&-
    dd if=/dev/urandom bs=4k count=1 conv=fsync >&3
    exec 3<&-
    in_sync
    drbdadm secondary r0
    refuses_io

    # A promotion also succeeds if the kernel has ublk, but the device cannot be set up.
    drbdadm down r0
    mkdir /run/lockstep/drbd/drbd0.ublk
    rejoin
    kernel_name | grep ^loop
    write_block
    grep 'cannot set up the ublk device' $LOG
    rmdir /run/lockstep/drbd/drbd0.ublk
    drbdadm secondary r0
    drbdadm primary r0
}

start_synced_files() {
    mkfs.ext4 -q -F /dev/drbd0
    mount /dev/drbd0 /mnt
    : >/mailbox/synced
    for number in $(seq 400); do
        dd if=/dev/urandom of=/mnt/$number bs=64k count=1 conv=fsync
        md5sum /mnt/$number >>/mailbox/synced
    done >/dev/null 2>&1 &
    await '[ $(wc -l </mailbox/synced) -gt 15 ]'
}

start_load() {
    rm -f /tmp/stop /tmp/passed
    (until [ -e /tmp/stop ]; do
        verified_load --bsrange=4k-128k --iodepth=32 --size=16m --verify_backlog=200 --randrepeat=0
    done; touch /tmp/passed) >/dev/null 2>&1 &
    await "[ \$(writes) -gt $(($(writes) + 50)) ]"
}

finish_load_alone() {
    await '[ "$(drbdsetup cstate 0)" = WFConnection ]'
    await "[ \$(writes) -gt $(($(writes) + 50)) ]"
    touch /tmp/stop
    await '[ -e /tmp/passed ]'
}
