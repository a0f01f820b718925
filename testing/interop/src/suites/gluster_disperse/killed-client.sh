# Our client is killed while it writes, with its supervisor. Every record that the bricks have acknowledged survives, and the file is healed.
create performance.write-behind off
for round in $(seq 8); do
    "$lockstep" mount.glusterfs --daemon $host:/v /mnt/ours >/dev/null &
    client=$!
    disown
    await mountpoint /mnt/ours
    python3 "$here/records.py" write /mnt/ours/records$round /mnt/log$round 0 1 2>/dev/null &
    writer=$!
    has_written() { [ $(wc -l </mnt/log$round) -gt 40 ]; }
    await has_written
    sleep 0.0$RANDOM
    kill -9 $client $(cat /proc/$client/task/*/children)
    if wait $writer; then false; fi
    detach ours
done
attach ours
torn=0
for round in $(seq 8); do
    if python3 "$here/records.py" check /mnt/ours/records$round /mnt/log$round 2>/mnt/error; then continue; fi
    # With a redundancy above 1, neither the old nor the new fragments of a stripe need be enough.
    [ $redundancy -gt 1 ]
    grep -q 'Input/output error' /mnt/error
    grep -q "/records$round is damaged: the fragments of bytes" /var/log/glusterfs/mnt-ours.log
    rm /mnt/ours/records$round
    torn=$((torn + 1))
done
echo "$torn of 8 files had a torn stripe"
detach ours
heal ours
lose $first
attach theirs
for file in /mnt/theirs/records*; do python3 "$here/records.py" check $file /mnt/log${file##*records}; done
