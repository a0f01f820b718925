# Functions for the scripts on dispersed volumes. They run on one server, which has all bricks of the volume v.
# Arguments: the program `lockstep`, the servers ("ours" or "theirs"), the data bricks and the redundancy.
# The clients mount at /mnt/ours and /mnt/theirs, and /mnt/model has the expected tree.
set -eEu -o pipefail
lockstep=$1 servers=$2 data=$3 redundancy=$4 host=gluster-00-servers here=$(dirname "$0")
count=$((data + redundancy)) stripe=$((data * 512))
first=$(seq 0 $((redundancy - 1))) last=$(seq $data $((count - 1)))
mkdir /mnt/ours /mnt/theirs /mnt/model
cd /

show_logs() {
    for log in /var/log/glusterfs/{mnt-ours,mnt-theirs,*shd*,*healer*,*rebalance*}.log; do
        if [ -f $log ]; then echo "== $log"; awk '!/^( |\+|$)/' $log | tail -n 8 | cut -c1-300; fi
    done
}
trap 'echo "failed: $BASH_COMMAND (${FUNCNAME[*]:-} ${BASH_LINENO[*]})" >&2; show_logs >&2' ERR

await() { # COMMAND…
    local until=$((SECONDS + 120))
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $until ] || { echo "waited in vain: $*" >&2; "$@"; }
        sleep 0.1
    done
}

fails() { # MESSAGE COMMAND…
    local output
    if output=$("${@:2}" 2>&1 >/dev/null); then echo "succeeded: ${*:2}" >&2; false; fi
    grep -q "$1" <<<"$output"
}

volume() { gluster --mode=script volume "$@" >/dev/null; }
bricks() { seq -f $host:/srv/b%g $1 $2; }
are_online() { ! gluster volume status v | grep -q '^Brick.* N  *\(N/A\|[0-9]\)'; }

create() { # [OPTION VALUE]…
    volume create v disperse $count redundancy $redundancy $(bricks 0 $((count - 1))) force
    volume set v cluster.disperse-self-heal-daemon disable
    volume set v stat-prefetch off quick-read off open-behind off disperse.background-heals 0 "$@"
    revive
}

revive() {
    volume start v force
    await are_online
}

lose() { # NUMBER…: these bricks die
    local number pid
    for number; do
        pid=$(cat /run/gluster/vols/v/*b$number.pid)
        kill -9 $pid
        await test ! -e /proc/$pid
    done
}

is_connected() { # BRICKS: GlusterFS's client has that many connections
    [ $(cat /mnt/theirs/.meta/graphs/active/v-client-*/private | grep -c 'connected = 1') = $1 ]
}

attach() { # CLIENT…
    local client
    for client; do
        case $client in
        ours) "$lockstep" mount.glusterfs $host:/v /mnt/ours -o attribute-timeout=0,entry-timeout=0 ;;
        theirs)
            glusterfs -s $host --volfile-id v --attribute-timeout=0 --entry-timeout=0 /mnt/theirs
            await is_connected $(gluster volume status v | grep -c '^Brick.* Y ')
            ;;
        *) false ;;
        esac
    done
}

detach() { # CLIENT…
    local client
    for client; do await umount /mnt/$client; done
}

change() { # CLIENT DIRECTORY SEED STEPS: the same random changes on the volume and in the model
    mkdir -p /mnt/$1/$2 /mnt/model/$2
    python3 "$here/change.py" $3 $4 /mnt/$1/$2 /mnt/model/$2
}

describe() { # DIRECTORY
    (
        cd $1
        find . -mindepth 1 ! -type d -printf '%p %y %m %U %G %n %s %l\n' -o -printf '%p %m %U %G\n' | sort
        find . -type f -print0 | sort -z | xargs -0r md5sum
        find . -mindepth 1 \( -type f -o -type d \) -print0 | sort -z | xargs -0r getfattr -d
    )
}

matches() { # CLIENT…: each sees the model
    local client
    for client; do
        describe /mnt/$client >/mnt/seen
        describe /mnt/model | diff - /mnt/seen >&2
    done
}

matches_without() { # NUMBERS: both clients see the model while these bricks are down
    lose $1
    attach ours theirs
    matches ours theirs
    detach ours theirs
    revive
}

# A file that is removed while it is marked stays in the index until a healer's next crawl.
is_healed() {
    local entry gfid handle
    for entry in /srv/b*/.glusterfs/indices/xattrop/????????-*; do
        gfid=${entry##*/}
        handle=${entry%/indices/*}/${gfid:0:2}/${gfid:2:2}/$gfid
        if [ -h $handle ] || [ -e $handle ]; then
            echo "$entry is marked: $(readlink $handle || find ${entry%/.glusterfs/*} -inum $(stat -c %i $handle))"
            getfattr -d -m trusted.ec -e hex --absolute-names /srv/b*/.glusterfs/${handle#*/.glusterfs/} || true
            return 1
        fi
    done
}

# GlusterFS's daemon may need several crawls, and waits ten minutes between them.
is_healed_when_nudged() { is_healed || { volume heal v; sleep 1; false; }; }

# GlusterFS's healer marks a FIFO that it creates, and never clears the mark.
prepare_for() { # HEALER CLIENT
    if [ $1 = theirs ]; then find /mnt/$2 /mnt/model -type p -delete; fi
}

# A healer that kept the script's output open would hide the end of a failed script.
start_healer() { # HEALER
    if [ $1 = $servers ]; then
        volume heal v enable
    elif [ $1 = ours ]; then
        "$lockstep" glustershd -f /var/lib/glusterd/vols/v/trusted-v.tcp-fuse.vol -l /var/log/glusterfs/healer.log &>/dev/null &
        healer=$!
    else
        sed 's/option self-heal-daemon .*/option self-heal-daemon on/' /var/lib/glusterd/vols/v/v-shd.vol >/mnt/healer.vol
        glusterfs -N -f /mnt/healer.vol -l /var/log/glusterfs/healer.log --process-name glustershd --client-pid=-6 &>/dev/null &
        healer=$!
    fi
}

stop_healer() {
    kill -9 $healer
    while [ -e /proc/$healer/exe ]; do sleep 0.1; done
}

# Lockstep's glusterd cannot nudge GlusterFS's daemon, which crawls when it starts.
is_healed_when_restarted() { sleep 4; is_healed || { stop_healer; start_healer theirs; false; }; }

finish_healing() { # HEALER
    if [ $1 = $servers ]; then
        await is_healed_when_nudged
        volume heal v disable
    else
        if [ $1 = ours ]; then await is_healed; else await is_healed_when_restarted; fi
        stop_healer
    fi
}

heal() { # HEALER
    start_healer $1
    finish_healing $1
}

pending() { gluster volume heal v info | awk '/^\//' | sed 's/ *$//' | sort -u; }
