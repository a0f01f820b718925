# Creates, changes and checks images through QEMU's gluster driver. libgfapi idles for ten seconds at the end of
# each command, so the parts run side by side.
volume=gluster://gluster-00-servers/v
head -c 6M /dev/urandom >local.raw
truncate -s 24M local.raw
head -c 1M /dev/urandom >>local.raw

change() {
    qemu-io -c 'truncate 40M' -c 'write -P 7 3M 2M' -c 'write -z 1M 512k' -c 'aio_write -P 9 30M 64k' -c aio_flush "$@"
}
cp local.raw changed.raw
change -f raw changed.raw

changes() {
    qemu-img convert -f raw -O $1 local.raw $volume/disk.$1
    change -f $1 $volume/disk.$1
    qemu-img compare -f raw -F $1 changed.raw $volume/disk.$1
    qemu-img compare -f raw -F $1 changed.raw /mnt/lockstep/disk.$1
}

snapshot() {
    image=$volume/snapshot.qcow2
    qemu-img convert -f raw -O qcow2 local.raw $image
    qemu-img snapshot -c before $image
    qemu-io -d unmap -c 'write -P 1 8M 1M' -c 'discard 0 9M' $image
    qemu-img snapshot -a before $image
    qemu-img check $image
    qemu-img compare -f raw local.raw /mnt/lockstep/snapshot.qcow2
}

overlay() {
    qemu-img convert -f raw -O qcow2 local.raw $volume/base.qcow2
    qemu-img create -f qcow2 -b $volume/base.qcow2 -F qcow2 $volume/overlay.qcow2
    change $volume/overlay.qcow2
    qemu-img commit $volume/overlay.qcow2
    qemu-img compare -f raw changed.raw /mnt/lockstep/base.qcow2
}

preallocation() {
    for mode in falloc full; do
        qemu-img create -f raw -o preallocation=$mode $volume/$mode.raw 3M
        cmp -n 3M /dev/zero /mnt/lockstep/$mode.raw
    done
}

parts=
for part in 'changes qcow2' 'changes raw' snapshot overlay preallocation; do
    $part &
    parts="$parts $!"
done
for part in $parts; do wait $part; done
