# More writers than a brick has threads wait for quotad, which needs the same bricks to answer. The figures stay exact
# through concurrent renames and removals, a restart of quotad, and a rebalance.
create 2
start b0 b1
enable_quota
mkdir -p /mnt/v/d/{left,right}
quota limit-usage /d 500MB
mkdir /mnt/ours
"$lockstep" mount.glusterfs $host:/v /mnt/ours
writers=()
for writer in $(seq 36); do
    (
        if [ $writer -le 24 ]; then cd /mnt/v/d; else cd /mnt/ours/d; fi
        for n in 1 2 3 4; do
            fill left/$writer-$n $((writer + n))
            mv left/$writer-$n right/$writer-$((n % 3))
        done
        rm right/$writer-0
    ) &
    writers+=($!)
done
sleep 1
kill $(cat /run/gluster/quotad/quotad.pid)
sleep 1
volume start v force
for pid in "${writers[@]}"; do wait $pid; done
before=$(used d)
is_counted d
[ "$before" = "$(used d)" ]

mkdir /mnt/v/small
quota limit-usage /small 100KB
[ "$(outcome dd if=/dev/zero of=/mnt/ours/small/f bs=25k count=5 oflag=sync)" = "Disk quota exceeded" ]
[ "$(used small)" = "102400 1 1" ]
await umount /mnt/ours

touch /mnt/stage/ours/b2
volume add-brick v $host:/srv/b2 force
await are_online
volume rebalance v start force
is_rebalanced() { gluster volume rebalance v status | grep -c ' 0  *[0-9]*  *completed'; }
await is_rebalanced
[ -n "$(find /srv/b2/d -type f -size +0)" ]
[ "$before" = "$(used d)" ]
getfattr --absolute-names -n trusted.glusterfs.quota.limit-set.1 /srv/b2/d >/dev/null
echo "bytes, files and directories: $before"
