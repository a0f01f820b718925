# GlusterFS's client and healer get the same decisions from our thin arbiter as from GlusterFS's, and each arbiter
# continues from the other's files. The arbiter listens at port 24007 in a network namespace of its own.
ip netns add arbiter
ip link add ta0 type veth peer name ta1 netns arbiter
ip addr add 192.168.75.1/24 dev ta0
ip link set ta0 up
ip -n arbiter addr add 192.168.75.2/24 dev ta1
ip -n arbiter link set ta1 up
ip -n arbiter link set lo up

translator() { # NAME TYPE CHILD [OPTION…]
    printf 'volume %s\n type %s\n' $1 $2
    for option in "${@:4}"; do echo " option $option"; done
    if [ -n "$3" ]; then echo " subvolumes $3"; fi
    echo end-volume
}
{
    translator ta-posix storage/posix "" "directory /srv/ta"
    translator ta-thin-arbiter features/thin-arbiter ta-posix
    translator ta-locks features/locks ta-thin-arbiter "notify-contention yes"
    translator ta-upcall features/upcall ta-locks "cache-invalidation off"
    translator ta-io-threads performance/io-threads ta-upcall
    translator ta-index features/index ta-io-threads "xattrop-pending-watchlist trusted.afr.ta-" \
        "xattrop-dirty-watchlist trusted.afr.dirty" "index-base /srv/ta/.glusterfs/indices"
    translator /srv/ta debug/io-stats ta-index "count-fop-hits off" "latency-measurement off" "unique-id /srv/ta"
    translator ta-server protocol/server /srv/ta "auth.addr./srv/ta.allow *" "auth-path /srv/ta" \
        "transport.address-family inet" "transport-type tcp" "transport.listen-backlog 10" \
        "transport.socket.keepalive 1" "transport.socket.keepalive-count 9" "transport.tcp-user-timeout 0" \
        "transport.socket.keepalive-interval 2" "transport.socket.keepalive-time 20"
} >/mnt/ta.vol

start_arbiter() { # IMPLEMENTATION
    local common="-f /mnt/ta.vol -l /var/log/glusterfs/bricks/ta.log"
    if [ $1 = ours ]; then
        ip netns exec arbiter "$lockstep" glusterfsd $common --listen 0.0.0.0:24007 &>/mnt/ta.out &
    else
        ip netns exec arbiter /mnt/stage/glusterfsd $common -N --volfile-id ta \
            --xlator-option ta-server.transport.socket.listen-port=24007 &>/mnt/ta.out &
    fi
    arbiter=$!
    await bash -c ': </dev/tcp/192.168.75.2/24007'
}
stop_arbiter() {
    kill -9 $arbiter
    await test ! -e /proc/$arbiter/exe
}

has_connections() { [ $(cat /mnt/v/.meta/graphs/active/v-{client,ta}-*/private | grep -c 'connected = 1') = $1 ]; }
lose() { kill -9 $(pid_of $1); }
blamed() { getfattr --absolute-names -d -e hex -m trusted.afr /srv/ta/trusted.afr.* | sed -n '/=0x0*$/d; s/=.*//p'; }
blames_none() { [ -z "$(blamed)" ]; }
is_healed() { volume heal v; blames_none && cmp /srv/b0/file /srv/b1/file; }
append() { echo "$1: $(outcome dd if=/dev/zero of=/mnt/v/file bs=1k count=1 oflag=append conv=notrunc,fsync)"; }

story() { # FIRST SECOND: the arbiter's implementation before and after the takeover
    mkdir -p /srv/ta/.glusterfs/indices
    start_arbiter $1
    # GlusterFS's CLI appends the arbiter's name to uninitialized memory, so malloc(3) has to return zeros.
    GLIBC_TUNABLES=glibc.malloc.tcache_count=0:glibc.malloc.perturb=255 \
        volume create v replica 2 thin-arbiter 1 $host:/srv/b{0,1} 192.168.75.2:/srv/ta force
    volume set v write-behind off cluster.self-heal-daemon off
    start
    await has_connections 3
    append "all up"
    await compgen -G '/srv/ta/trusted.afr.*'
    stat -c '%n %a %s' /srv/ta/trusted.afr.* | sed -E 's/[0-9a-f-]{36}/ID/'
    lose b0
    await has_connections 2
    append "without b0"
    echo "blamed: $(blamed)"

    stop_arbiter
    await has_connections 1
    start_arbiter $2
    volume start v force
    await has_connections 3
    lose b1
    await has_connections 2
    append "with only the stale brick" | sed 's/: [^o].*/: refused/'
    echo "blamed: $(blamed)"

    volume start v force
    volume set v cluster.self-heal-daemon on
    await has_connections 3
    await is_healed
    volume set v cluster.self-heal-daemon off
    lose b1
    await has_connections 2
    append "healed, without b1"
    echo "blamed: $(blamed)"
    volume start v force
    destroy
    stop_arbiter
    rm -r /srv/ta
}
story theirs theirs >/mnt/expected
cat /mnt/expected
grep -q 'stale brick: refused' /mnt/expected
for arbiters in "ours theirs" "theirs ours"; do
    story $arbiters >/mnt/seen
    diff /mnt/expected /mnt/seen
done
