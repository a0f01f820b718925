# The file system cases print nothing with our client that they print neither with GlusterFS's nor on a local disk.
create performance.write-behind off
attach ours theirs
mkdir /srv/local
for case in "$here"/case-*.sh; do
    name=$(basename $case .sh)
    for place in /mnt/ours /mnt/theirs /srv/local; do
        # The bricks share ext4's xattr blocks, so a post-op needs space. Eager locks must end before the disk is filled.
        if [ $name = case-fallocate ]; then sleep 3; fi
        # A client frees the space of a removed file only when its lock has timed out.
        await mkdir $place/$name-${place##*/}
        env -C $place/$name-${place##*/} LC_ALL=C.UTF-8 bash -c ". $case; echo status \$?" &>/mnt/${place##*/}.out
    done
    if grep 'command not found' /mnt/ours.out; then false; fi
    if grep -avxF -f /mnt/theirs.out -f /mnt/local.out /mnt/ours.out; then echo "in $name"; false; fi
done
# GlusterFS's client leaves a file marked after a failed fallocate, and in release 11 after a failed seek.
rm /mnt/theirs/case-{fallocate,sparse}-theirs/f
await is_healed
