# $1: lockstep, $2: a device, $3: a directory. Requests come through io_uring, where the kernel allows it.
allowed=/sys/module/fuse/parameters/enable_uring
exec 9< $allowed; flock 9
before=$(cat $allowed); trap 'echo $before > $allowed; flock -u 9; ! mountpoint -q "$3" || umount "$3"' EXIT
echo N > $allowed
if "$1" mount.gfs2 "$2" "$3" -o io_uring 2> "$3/../said"; then exit 1; fi
grep -q 'FUSE over io_uring is unsupported or disabled' "$3/../said"
echo Y > $allowed
"$1" mount.gfs2 "$2" "$3" -o io_uring
for worker in $(seq 20); do
    (
        mkdir "$3/$worker"; dd if=/dev/urandom of="$3/$worker/large" bs=1000000 count=3 iflag=fullblock
        for file in $(seq 50); do echo $file > "$3/$worker/$file"; done
        sync "$3/$worker/large"; cmp "$3/$worker/large" "$3/$worker/large"; rm "$3/$worker/50"
    ) &
done
wait
# Cached reads see each asynchronous direct write. More such writes than a queue has entries do not block the reads for good.
python3 - "$3/direct" <<'END'
import os, subprocess, sys, threading
SIZE, path, done = 2 << 20, sys.argv[1], threading.Event()
with open(path, 'wb') as file: file.write(bytes(SIZE))
reader = os.open(path, os.O_RDONLY)
def read():
    while not done.is_set(): os.pread(reader, SIZE, 0)
threading.Thread(target=read, daemon=True).start()
for number, depth in enumerate([1] * 60 + [32] * 3):
    words = f'qemu-img bench -q -f raw -t none -i native -w -s {SIZE // depth} -c {depth} -d {depth} --pattern {number}'
    subprocess.run([*words.split(), path], check=True, stdout=subprocess.DEVNULL, timeout=30)
    assert depth > 1 or os.pread(reader, SIZE, 0) == bytes([number]) * SIZE, number
done.set()
END
echo 3 > /proc/sys/vm/drop_caches
for worker in $(seq 20); do test "$(cat "$3/$worker/"? "$3/$worker/"?? | sort -n | tail -1)" = 49; cksum < "$3/$worker/large"; done > "$3/sums"
sync -f "$3"; before_death=$(cat "$3/sums")
if "$1" gfs2 upgrade "$3" 2> "$3/../said"; then exit 1; fi
grep -q 'unmount it first' "$3/../said"
# The mount ends with its daemon, and nothing that was synced is lost.
kill -9 $(pgrep -f "mount.gfs2 --worker [0-9]+ $2 ")
for try in $(seq 100); do if LC_ALL=C ls "$3" 2>&1 | grep -q 'not connected'; then break; fi; sleep 0.1; done
test $try != 100
umount "$3"
"$1" mount.gfs2 "$2" "$3"
test "$(cat "$3/sums")" = "$before_death"
for worker in $(seq 20); do cksum < "$3/$worker/large"; done | cmp - "$3/sums"
