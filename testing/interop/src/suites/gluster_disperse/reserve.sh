# At the bricks' reserve, zeroing a range succeeds wherever it ends, and the file keeps its blocks for later overwrites.
mount -t tmpfs -o size=64M bricks /srv
create
attach ours
head -c 4M /dev/urandom | tee /mnt/model/file >/mnt/ours/file
volume set v storage.reserve 99
await fails 'No space' mktemp -d -p /mnt/ours
for length in 524288 524289; do
    fallocate --zero-range --offset 524288 --length $length /mnt/ours/file
    head -c $length /dev/zero | dd of=/mnt/model/file bs=512k seek=1 conv=notrunc status=none
    for where in ours model; do echo $length | dd of=/mnt/$where/file conv=notrunc,fsync status=none; done
    cmp /mnt/{ours,model}/file
done
