# Both clients write to the same stripes of one file, append to another, and race for the same names.
create performance.write-behind off
attach ours theirs
touch /mnt/ours/records
python3 "$here/records.py" write /mnt/ours/records /mnt/log0 0 2 &
writers=$!
python3 "$here/records.py" write /mnt/theirs/records /mnt/log1 1 2 &
writers="$writers $!"
race() { # CLIENT
    for n in $(seq 60); do
        echo "$1 $n" >>/mnt/$1/lines
        if mkdir /mnt/$1/d$n 2>/dev/null; then echo $n >>/mnt/made; fi
        flock /mnt/$1/lock sh -c "echo \$((\$(cat /mnt/$1/counter) + 1)) >/mnt/$1/counter"
    done
}
echo 0 >/mnt/ours/counter
touch /mnt/ours/lines /mnt/ours/lock
race ours &
racer=$!
race theirs
wait $racer
touch /mnt/log{0,1}.stop
for writer in $writers; do wait $writer; done
for client in ours theirs; do
    python3 "$here/records.py" check /mnt/$client/records /mnt/log{0,1}
    [ "$(sort -u /mnt/$client/lines | grep -c '^\(ours\|theirs\) [0-9]*$')" = 120 ]
    [ "$(cat /mnt/$client/counter)" = 120 ]
done
[ "$(sort -n /mnt/made)" = "$(seq 60)" ]
await is_healed

# An idle client gives its lock up when the other asks for it, not when its timer expires.
volume set v disperse.eager-lock-timeout 60
detach ours theirs
attach ours theirs
exec 3>>/mnt/ours/lines
echo last >&3
[ "$(timeout 20 tail -n 1 /mnt/theirs/lines)" = last ]
