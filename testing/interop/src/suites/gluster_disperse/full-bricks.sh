# Bricks fill up under small appends: first one, which is then healed, and then half of them, which fails the write.
for brick in $(seq 0 $((count - 1))); do
    truncate -s 16M /srv/disk$brick
    mkfs.ext4 -q -m 0 /srv/disk$brick
    mkdir /srv/b$brick
    mount -o loop /srv/disk$brick /srv/b$brick
done
create storage.reserve 0 cluster.min-free-disk 0
fill() { # NUMBER…: leaves 64 KiB free on these bricks
    for brick; do
        head -c 65536 /dev/zero >/srv/b$brick/.glusterfs/spare
        fails 'No space' dd if=/dev/zero of=/srv/b$brick/.glusterfs/ballast bs=64k
        sync /srv/b$brick/.glusterfs/ballast
        rm /srv/b$brick/.glusterfs/spare
    done
}
append() { # COUNT: appends records to the volume, and the acknowledged ones to the model
    python3 -c 'import os, sys
ours, model = (os.open(f"/mnt/{where}/log", os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644) for where in ("ours", "model"))
for _ in range(int(sys.argv[1])):
    record = os.urandom(3000)
    os.write(model, record[:os.write(ours, record)])' $1
}
rmdir /srv/b*/lost+found
attach ours
append 5
fill 0
append 400
matches ours
rm /srv/b0/.glusterfs/ballast
heal ours
fill 0 1 2
fails 'No space' append 400
matches ours
rm /srv/b*/.glusterfs/ballast
append 5
detach ours
heal ours
matches_without "$first"
