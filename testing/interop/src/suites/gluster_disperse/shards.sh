# Sharding works on top of dispersal, for both clients and through a heal.
create features.shard on features.shard-block-size 4MB
attach ours theirs
head -c 9000001 /dev/urandom >/mnt/model/ours
cp /mnt/model/ours /mnt/model/theirs
for client in ours theirs; do cp /mnt/model/$client /mnt/$client/$client; done
[ $(ls /srv/b0/.shard | wc -l) = 4 ]
# GlusterFS stores the size of a shard only when its lock expires, and does not wait for that at an unmount.
await is_healed
detach theirs
lose 0
for where in ours model; do
    seq 400000 | dd of=/mnt/$where/theirs bs=70001 seek=50 conv=notrunc iflag=fullblock status=none
    truncate -s 5000001 /mnt/$where/ours
done
# One range crosses a shard's end, and one the file's.
for offset in 4100001 4900001; do
    fallocate --zero-range --offset $offset --length 200003 /mnt/ours/ours
    dd if=/dev/zero of=/mnt/model/ours bs=200003 count=1 seek=$offset oflag=seek_bytes conv=notrunc status=none
done
revive
detach ours
heal ours
matches_without "$last"
