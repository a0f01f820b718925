# Helpers for the healing scripts. They run on one server, which has all bricks of the volume v.
# $1: the program `lockstep`. $2: the servers' implementation. $3: that of the client and healers. Both are GlusterFs or Lockstep.
set -eEu
trap 'echo "failed: $BASH_COMMAND" >&2; tail -n 12 /var/log/glusterfs/{glustershd,mnt-v}.log >&2' ERR
lockstep=$1 servers=$2 client=$3 host=gluster-00-servers
for word in "$servers" "$client"; do
    [ "$word" = GlusterFs ] || [ "$word" = Lockstep ] || { echo "unknown implementation: $word" >&2; exit 2; }
done
mkdir /mnt/v
cd /

if [ $client = Lockstep ]; then
    # The original's `gluster` runs our glfsheal in place of its own, and ours cannot fall back on that.
    printf '#!/bin/sh\n[ %s = GlusterFs ] && exec %s glfsheal "$@"\n' $servers "$lockstep" >/mnt/glfsheal
    chmod +x /mnt/glfsheal
    mount --bind /mnt/glfsheal $(ls /usr/lib/*/glusterfs/glfsheal /usr/libexec/glusterfs/glfsheal 2>/dev/null | head -1)
fi

await() { # COMMAND…
    local until=$((SECONDS + ${patience_s:-90}))
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $until ] || { echo "waited in vain: $*" >&2; bricks | head -80 >&2; false; }
        sleep 0.1
    done
}

volume() { gluster --mode=script volume "$@" >/dev/null; }
are_online() { [ $(gluster volume status v | grep -c '^Brick.* [0-9]\{5\} .* Y ') = $1 ]; }

create() { # BRICKS [WORD…]
    count=$1
    shift
    volume create v replica ${replicas:-$count} "$@" $(seq -f $host:/srv/b%g 0 $((count - 1))) force
    volume set v self-heal-daemon off
    volume set v stat-prefetch off quick-read off write-behind off open-behind off
    revive
}

revive() {
    volume start v force
    await are_online $count
}

lose() { # NUMBER…: these bricks die
    for number; do
        pid=$(cat /run/gluster/vols/v/*b$number.pid)
        kill -9 $pid
        await test ! -e /proc/$pid
    done
}

attach() { # [MAKER]: mounts the volume, and changes into it
    if [ ${1:-$client} = Lockstep ]; then
        "$lockstep" mount.glusterfs $host:/v /mnt/v -o attribute-timeout=${attributes_s:-0},entry-timeout=0
    else
        glusterfs -s $host --volfile-id v --attribute-timeout=${attributes_s:-0} --entry-timeout=0 /mnt/v
    fi
    cd /mnt/v
}

detach() {
    cd /
    await umount /mnt/v
}

is_unindexed() { ! ls -f /srv/b?/.glusterfs/indices/$1 2>/dev/null | grep -q '^[0-9a-f]\{8\}-'; }
is_healed() { is_unindexed xattrop && is_unindexed dirty; }

write() { # SCRIPT: always with the original's client, so that all healers meet the same damage
    attach GlusterFs
    eval "$1"
    await is_unindexed dirty
    detach
}

without() { # NUMBERS SCRIPT
    lose $1
    write "$2"
    revive
}

start_daemon() {
    if [ $servers = $client ]; then
        volume heal v enable
    else
        "$lockstep" glustershd -f /var/lib/glusterd/vols/v/trusted-v.tcp-fuse.vol -l /var/log/glusterfs/glustershd.log &>/dev/null &
        daemon=$!
    fi
}

stop_daemon() { if [ $servers = $client ]; then volume heal v disable; else kill $daemon; fi; }

# The original's daemon may need several crawls, and waits ten minutes between them.
nudged() { "$@" || { [ $client = Lockstep ] || { volume heal v; sleep 1; }; false; }; }

bricks() { python3 "$(dirname "$0")/bricks.py" "$@"; }

show() { # COMMAND…: with all that it prints, and its status. Entries, which come in the order of their gfids, are sorted.
    { echo "\$ $*"; "$@" 2>&1 && echo "status 0" || echo "status $?"; } |
        sed -E 's/[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}/UUID/g' |
        awk '/^\/|<file |^Heal(ed|ing) gfid/ { print | "sort"; next } { close("sort"); print; fflush() }'
}

heal() { show gluster volume heal v "$@"; }

infos() {
    # The original's bricks know the paths only of what was looked up since they started.
    attach GlusterFs
    stat "$@" &>/dev/null || true
    for what in "" summary split-brain; do
        heal info $what
        heal info $what --xml
    done
    detach
}

try() { # EXPRESSION…: the value of each in Python, or its errno
    python3 -c 'import errno, os, sys
read = lambda name: open(name).read()
def append(name):
    with open(name, "ab", 0) as file: file.write(b"+"); os.fsync(file.fileno())
for line in sys.argv[1:]:
    try: print(line, repr(eval(line)))
    except OSError as error: print(line, errno.errorcode[error.errno])' "$@"
}

