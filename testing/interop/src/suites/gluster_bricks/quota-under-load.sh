# More writers than a brick has threads wait for quotad, which needs the same bricks to answer. The figures stay exact
# through concurrent renames and removals, a restart of quotad, and a rebalance.
create 2
start b0 b1
enable_quota
mkdir -p /mnt/v/d/{left,right}
quota limit-usage /d 500MB
cd /mnt/v/d
writers=()
for writer in $(seq 24); do
    (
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

touch /mnt/stage/ours/b2
volume add-brick v $host:/srv/b2 force
await are_online
volume rebalance v start force
is_rebalanced() { gluster volume rebalance v status | tee /dev/stderr | grep -c completed; }
await is_rebalanced
[ -n "$(find /srv/b2/d -type f -size +0)" ]
[ "$before" = "$(used d)" ]
getfattr --absolute-names -n trusted.glusterfs.quota.limit-set.1 /srv/b2/d >/dev/null
echo "bytes, files and directories: $before"
