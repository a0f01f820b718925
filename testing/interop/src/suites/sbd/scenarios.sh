set -eux
OURS=$PROGRAMS/sbd
THEIRS=$PROGRAMS/usr/sbin/sbd

# Attaches a file with stale data as a loop device, which goes when this shell exits.
attach() {
    tr '\0' x </dev/zero | head -c 4M >image
    device=$(losetup --find --show --sector-size "$1" image)
    exec 3<"$device"
    losetup --detach "$device"
    rm image
}

# Both programs must print the same about what either has written, and write the same bytes apart from the UUID.
format() {
    attach "$1"
    for sbd in "$THEIRS" "$OURS"; do
        "$sbd" -d "$device" -1 1 -2 0 -3 2 -4 4 create
        "$sbd" -d "$device" allocate first >allocated
        for node in Second FIRST third fourth fifth "$(printf %063d 0)"; do
            "$sbd" -d "$device" allocate "$node" >>allocated
        done
        set -- first reset second off third crashdump fourth exit LOCAL test
        while [ $# != 0 ]; do
            "$sbd" -d "$device" -n fifth message "$1" "$2" &
            shift 2
        done
        wait
        "$sbd" -d "$device" message nobody reset && return 1
        for command in dump list; do
            "$THEIRS" -d "$device" $command >theirs
            SBD_DEVICE="$device;" "$OURS" $command | diff theirs -
        done
        test "$(grep -c fifth theirs)" = 5
        { cat allocated; head -c 33 "$device"; tail -c +50 "$device"; } >"written-$(echo "$sbd" | cksum | tr -d ' ')"
    done
    cmp written-*
}

agent() {
    attach 512
    fence="fence_sbd --sbd-path $OURS --devices $device"
    $fence -o monitor && return 1
    "$THEIRS" -d "$device" -1 1 -2 0 -4 2 create
    "$THEIRS" -d "$device" allocate b
    $fence -o monitor
    $fence -o list | grep '^b,'
    for pair in reboot:reset on:clear off:off; do
        $fence -o "${pair%:*}" -n b
        "$THEIRS" -d "$device" list | grep "b.${pair#*:}"
    done
    $fence -o reboot -n nobody && return 1
    true
}

# The rest runs in the guest.

prepare() {
    test -b /dev/ubda
    dmesg --console-level info
    modprobe softdog
    "$OURS" query-watchdog | grep 'Driver: softdog'
    is_armed inactive
}

is_armed() {
    test "$(cat /sys/class/watchdog/watchdog0/state)" = "$1"
}

watch_disk() {
    test -b /dev/ubda
    SBD_PACEMAKER=no SBD_SYNC_RESOURCE_STARTUP=no SBD_MOVE_TO_ROOT_CGROUP=no "$1" -d /dev/vda watch
    test "$(cat /sys/class/watchdog/watchdog0/timeout)" = 15
}

start_cluster() {
    "$OURS" -p /run/sbd.pid watch
    "$PROGRAMS/lockstep" cluster daemon >/run/log 2>&1 &
    daemon=$!
    until grep -q 'quorum acquired' /run/log; do kill -0 $daemon; sleep 1; done
}

# A clean stop disarms the watchdog, a healthy node outlasts its timeout, and then the watcher hangs.
diskless() {
    test -b /dev/ubda
    mkdir -p /etc/corosync
    echo SBD_WATCHDOG_TIMEOUT=15 >/etc/default/sbd
    printf '%s\n' 'totem {' 'version: 2' 'secauth: off' 'token: 10000' '}' \
        'nodelist {' 'node {' 'nodeid: 1' 'name: guest' 'ring0_addr: 192.168.0.1' '}' '}' >/etc/corosync/corosync.conf
    start_cluster
    kill "$(cat /run/sbd.pid)"
    sleep 20
    is_armed active
    kill $daemon
    wait $daemon
    until is_armed inactive && test ! -e /run/lockstep/sbd.sock; do sleep 1; done
    "$OURS" -p /run/sbd.pid watch
    kill -STOP "$(cat /run/sbd.pid)"
}
