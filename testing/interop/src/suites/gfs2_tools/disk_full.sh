# $1: lockstep, $2: a device that stays as it is, $3: a directory. The disk fills up: every program that writes too much gets ENOSPC,
# however much space there was when it opened its file.
image=$(dirname "$3")/larger
truncate -s 600M "$image"
device=$(losetup --find --show "$image")
trap 'umount "$3"; losetup -d "$device"; rm "$image"' EXIT
"$1" mkfs.gfs2 -Oq -p lock_nolock -J 8 "$device"
"$1" mount.gfs2 "$device" "$3"
head -c 4M /dev/urandom > "$3/before"
sum=$(sha256sum < "$3/before")
for round in early late; do
    # The second writer starts when space is already low.
    [ $round = early ] || fallocate --length 450M "$3/much"
    ! timeout 60 dd if=/dev/zero of="$3/$round" bs=256K 2> "$image.said"
    grep "No space left on device" "$image.said"
    size=$(stat -c %s "$3/$round")
    # Existing data can still be overwritten.
    dd if=/dev/urandom of="$3/before" bs=1M count=2 conv=notrunc,fsync
    test "$(sha256sum < "$3/before")" != "$sum"
    rm -f "$3"/{early,late,much}
    test "$size" -gt 50000000
done
umount "$3"
/usr/sbin/fsck.gfs2 -n "$device" > "$image.said"
"$1" mount.gfs2 "$device" "$3"
test "$(stat -c %s "$3/before")" = 4194304
