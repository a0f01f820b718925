# An open, locked file outlives a restart of every brick and a change of options. An unlinked one stays usable.
create
attach ours theirs
exec 3<>/mnt/ours/held 4<>/mnt/ours/unlinked
flock 3
rm /mnt/ours/unlinked
seq 2000 >&4
cmp <(seq 2000) /dev/fd/4
exec 4>&-
start_healer ours 3>&-
for brick in $(seq 0 $((count - 1))); do
    lose $brick
    echo $brick >&3
    revive 3>&-
    volume set v disperse.eager-lock-timeout $((brick + 1)) 3>&-
    has_rejoined() { [ $(grep -c "connected to v-client-$brick" /var/log/glusterfs/mnt-ours.log) = 2 ]; }
    await has_rejoined
    await is_healed
done
finish_healing ours
detach theirs
attach theirs 3>&-
if flock -n /mnt/theirs/held true; then false; fi
[ "$(cat /mnt/theirs/held)" = "$(seq 0 $((count - 1)))" ]
exec 3>&-
flock -w 20 /mnt/theirs/held true

# Without enough bricks nothing is read or written, and `disperse.quorum-count` stops writes earlier.
volume set v disperse.quorum-count $count
detach ours
attach ours
lose 0
cat /mnt/ours/held >/dev/null
fails 'not connected' dd if=/dev/zero of=/mnt/ours/held count=1 conv=notrunc
lose 1
fails 'not connected' cat /mnt/ours/held
