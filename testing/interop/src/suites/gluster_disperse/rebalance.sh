# The volume grows by a disperse set and loses its first, with the servers' rebalance and a writer of each kind.
create performance.write-behind off
attach ours theirs
change ours tree 1 100
for n in $(seq 30); do seq $((n * 700)) | tee /mnt/model/file$n >/mnt/theirs/file$n; done
python3 "$here/records.py" write /mnt/ours/tree/records /mnt/log0 0 1 &
writer=$!
is_done() { gluster volume "$@" status | grep -q completed; }
volume add-brick v $(bricks $count $((2 * count - 1))) force
await are_online
volume rebalance v start force
await is_done rebalance v
[ $(find /srv/b$count -maxdepth 1 -name 'file*' -size +0 | wc -l) -gt 3 ]
touch /mnt/log0.stop
wait $writer
volume remove-brick v $(bricks 0 $((count - 1))) start
await is_done remove-brick v $(bricks 0 $((count - 1)))
volume remove-brick v $(bricks 0 $((count - 1))) commit
python3 "$here/records.py" check /mnt/ours/tree/records /mnt/log0
rm /mnt/ours/tree/records
matches ours
detach ours theirs
matches_without $count
