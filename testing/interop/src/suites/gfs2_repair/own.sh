# `image` and `before` are the same damaged file system, and $0 is Lockstep.
set -eE
trap 'echo "line $LINENO failed"; cat out' ERR
ends() {
    "$0" fsck.gfs2 "${@:3}" >out 2>&1 && status=0 || status=$?
    test $status = "$1"
    grep -q "$2" out
}
ends 4 'Nothing was changed' -n image
ends 4 'Repair them' image </dev/null
ends 4 'Repair them' --undo-file undo image <<<n
ends 16 'cannot create the undo file' -y --undo-file before image
mkfifo silence
: >out
nohup "$0" fsck.gfs2 image <>silence >out 2>&1 &
until grep -q 'Repair them' out; do test -e /proc/$!; sleep 0.1; done
kill -HUP $!
sleep 0.5
"$0" tunegfs2 -l image | grep fsck_nolock
kill $!
wait $! && false || test $? = 32
grep -q canceled out
cmp image before

"$0" fsck.gfs2 -n missing 2>/dev/full && false || test $? = 16
: >undo
ends 1 'Writing changes' --undo-file undo image <<<$'maybe\ny'
ends 0 complete -n image
ends 8 'not an undo file' --undo before image
ends 0 'as before' --undo undo image
cmp image before

device=$(losetup --find --show image)
trap 'umount top 2>/dev/null; losetup --detach $device' EXIT
ends 16 "file of $device" -y image
ends 1 'Writing changes' -y "$device"
mkdir top
"$0" mount.gfs2 "$device" top
for option in -n -y -p; do ends 16 busy $option "$device"; done

mkfs.ext4 -q -F -E nodiscard before
ends 8 'existing filesystem (ext4)' -y before
