# GlusterFS 10.3 fails to keep a truncated file, and crashes on an internal client's unlink, so it cannot judge these.
# Both clients must read what our bricks keep.
create 4 replica 2
volume set v features.trash on
volume set v features.trash-internal-op on
start b0 b1 b2 b3
mkdir /mnt/ours
"$lockstep" mount.glusterfs $host:/v /mnt/ours -o attribute-timeout=0,entry-timeout=0
for client in v ours; do
    mkdir /mnt/$client/$client
    cd /mnt/$client/$client
    for name in cut overwritten grown removed internal; do seq 2000 >$name; done
    ls -R ../.trashcan >/dev/null
    truncate -s 10 cut
    echo new >overwritten
    truncate -s 20000 grown
    rm removed /mnt/internal/$client/internal
    cd ../.trashcan
    diff <(printf '%s_TIME\n' cut overwritten removed) <(ls $client | untimed)
    for file in $client/* internal_op/$client/internal_*; do seq 2000 | cmp - $file; done

    # Each of these directories of the trash starts on one replica set only. As with GlusterFS's bricks, a listing
    # may miss it, but a lookup finds it.
    for n in $(seq 12); do
        mkdir -p ../$client/$n/inner
        echo $n >../$client/$n/inner/file
        rm -r ../$client/$n
    done
    for n in $(seq 12); do [ "$(cat $client/$n/inner/file_*)" = $n ]; done
done
cd /
await umount /mnt/ours
