# Both implementations' bricks refuse the same requests, and the limits hold when they take each other's place.
limits() {
    cd /mnt/v
    mkdir -p d/inner few outside/tree
    quota limit-usage /d 1MB
    quota limit-objects /few 4
    fill outside/tree/large 900
    fill d/inner/first 600
    await is_counted .
    echo "df: $(df --output=size,used,avail d/inner | tail -n 1)"
    echo "move a file in: $(outcome mv outside/tree/large d/)"
    echo "move a tree in: $(outcome mv outside/tree d/)"
    echo "link a file in: $(outcome ln outside/tree/large d/)"
    echo "allocate: $(outcome fallocate -l 500k d/inner/first)"
    echo "cross the soft limit: $(outcome fill d/second 300)"
    await is_counted .
    echo "cross the hard limit: $(python3 -c 'print(open("d/third", "wb", buffering=0).write(bytes(127_000)))')"
    await is_counted .
    echo "then: $(used d)"
    for n in 1 2 3 4; do
        echo "file $n: $(outcome touch few/$n)"
        await is_counted few
    done
    echo "change a limit: $(outcome setfattr -n trusted.glusterfs.quota.limit-set -v 0x$(printf %032d 0) d)"
    echo "remove a limit: $(outcome setfattr -x trusted.glusterfs.quota.limit-set d)"
    getfattr -d -m 'quota|pgfid' -e hex d d/second few
    gluster volume quota v list
    gluster volume quota v list-objects
    grep -qE 'Usage (crossed|is above) soft limit: [0-9.]*[KM]B used by /d' /var/log/glusterfs/bricks/*.log
}

when_full() {
    cd /mnt/v
    echo "append: $(outcome dd if=/dev/zero of=d/second bs=1k count=1 oflag=append conv=notrunc)"
    echo "mkdir: $(outcome mkdir d/inner/new)"
    echo "symlink: $(outcome ln -s x few/link)"
    echo "move within: $(outcome mv d/inner/first d/first)"
    rm d/first
    await is_counted .
    echo "after a removal: $(outcome fill d/fourth 100)"
    configure set v quota-deem-statfs off
    echo "df without deem-statfs: $(($(df --output=size d | tail -n 1) > 100000))"
    quota remove /d
    # GlusterFS's bricks notice at the next lookup.
    stat d >/dev/null
    echo "without the limit: $(outcome fill d/fifth 2000)"
}

story() { # FIRST SECOND: the bricks that are ours before and after the takeover
    rm -f /var/log/glusterfs/bricks/*
    create 2
    start $1
    enable_quota
    limits
    stop
    start $2
    when_full
    destroy
}
story "" "" >/mnt/expected
grep -c 'Disk quota exceeded' /mnt/expected >/dev/null
story "b0 b1" "" >/mnt/handed-back
diff /mnt/expected /mnt/handed-back
story "" "b0 b1" >/mnt/taken-over
diff /mnt/expected /mnt/taken-over
cat /mnt/expected
