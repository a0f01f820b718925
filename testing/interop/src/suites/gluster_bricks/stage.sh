# Functions for the scripts on bricks. They run on one server with GlusterFS's glusterd, which has all bricks of the
# volume v at /srv/bN. The argument is the program `lockstep`. The volume is mounted at /mnt/v, and at
# /mnt/internal for an internal client.
set -eEu -o pipefail
lockstep=$1 host=gluster-00-servers here=$(dirname "$0")
export LC_ALL=C
mkdir -p /mnt/v /mnt/internal /mnt/stage/ours
cp /usr/sbin/glusterfsd /mnt/stage/glusterfsd
ln -s "$lockstep" /mnt/stage/lockstep
install -m 755 "$here/launch.py" /mnt/stage/launch.py
mount --bind /mnt/stage/launch.py /usr/sbin/glusterfsd
cd /

show_logs() {
    for log in /var/log/glusterfs/{glusterd,mnt-v,quotad,v-rebalance,bricks/*}.log; do
        if [ -f $log ]; then echo "== $log"; awk '/\] [EWCA] |WARN|ERROR/' $log | tail -n 3 | cut -c1-250; fi
    done
}
trap 'echo "failed: $BASH_COMMAND (${FUNCNAME[*]:-} ${BASH_LINENO[*]})" >&2' ERR
trap '[ $? = 0 ] || show_logs >&2' EXIT

await() { # COMMAND…
    local until=$((SECONDS + 45))
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $until ] || { echo "waited in vain: $*" >&2; "$@"; }
        sleep 0.2
    done
}

outcome() { # COMMAND…: prints "ok" or the reason for the failure
    local output
    if output=$("$@" 2>&1 >/dev/null); then echo ok; else sed -n '1s/.*: //p' <<<"$output"; fi
}

pid_of() { cat /run/gluster/vols/v/*-$1.pid; }
is_ours() { [ "$(readlink /proc/$(pid_of $1)/exe)" = "$(realpath "$lockstep")" ]; }

# Lockstep's bricks do not fetch volfiles from glusterd, but read them again on SIGHUP.
reload() {
    local brick
    for brick in $(ls /mnt/stage/ours); do kill -HUP $(pid_of $brick); done
    sleep 0.5
}

volume() { gluster --mode=script volume "$@" >/dev/null; }
configure() { volume "$@"; reload; }
are_online() { [ $(gluster volume status v | grep -c '^Brick.* Y ') = $(ls -d /srv/b* | wc -l) ]; }
is_connected() { # MOUNT
    [ $(cat $1/.meta/graphs/active/v-client-*/private | grep -c 'connected = 1') = $(ls -d /srv/b* | wc -l) ]
}

create() { # BRICKS [TYPE…]
    volume create v "${@:2}" $(seq -f $host:/srv/b%g 0 $(($1 - 1))) force
    volume set v stat-prefetch off quick-read off open-behind off write-behind off
}

start() { # [BRICK…]: Lockstep serves these, and GlusterFS the others
    local brick
    rm -f /mnt/stage/ours/*
    for brick; do touch /mnt/stage/ours/$brick; done
    volume start v force
    await are_online
    for brick; do is_ours $brick; done
    glusterfs -s $host --volfile-id v --attribute-timeout=0 --entry-timeout=0 /mnt/v
    glusterfs -s $host --volfile-id v --attribute-timeout=0 --entry-timeout=0 --client-pid=-5 /mnt/internal
    await is_connected /mnt/v
    await is_connected /mnt/internal
}

stop() {
    local pids pid
    pids=$(cat /run/gluster/vols/v/*.pid)
    cd /
    await umount /mnt/v
    await umount /mnt/internal
    volume stop v
    for pid in $pids; do await test ! -e /proc/$pid/exe; done
}

destroy() {
    stop
    volume delete v
    rm -rf /srv/b*
}

fill() { # FILE KIB
    dd if=/dev/zero of=$1 bs=1k count=$2 conv=fsync status=none
}

quota() { configure quota v "$@"; }

enable_quota() {
    quota enable
    quota soft-timeout 0
    quota hard-timeout 0
}

used() { # DIRECTORY: prints the bytes, files and directories that the volume counts
    local hex
    hex=$(getfattr --absolute-names -e hex -n trusted.glusterfs.quota.size /mnt/internal/$1 | sed -n 's/.*=0x//p')
    echo $((0x${hex:0:16})) $((0x${hex:16:16})) $((0x${hex:32:16}))
}

is_counted() { # DIRECTORY: the volume counts what is there. The tree must have no sparse files and no hard links.
    local there
    there=$(find /mnt/v/$1 -printf '%y %s\n' |
        awk '$1 == "d" { d++ } $1 == "f" { f++; b += int(($2 + 511) / 512) * 512 } END { print b + 0, f + 0, d }')
    diff <(echo $there) <(used $1)
}

# Sorts a listing of the trash, without the time in its names.
untimed() { sed -E 's/_[0-9]{4}-[0-9]{2}-[0-9]{2}_[0-9]{6}_\+0000/_TIME/' | sort; }
