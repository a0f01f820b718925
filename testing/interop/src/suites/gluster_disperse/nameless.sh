# A file and a directory that are left with only their parked names are kept, reported and readable.
create
attach ours
mkdir -p /mnt/ours/d/directory /mnt/model/d
seq 100000 | tee /mnt/ours/d/file >/mnt/ours/d/directory/inner
gfid() { getfattr --only-values -n glusterfs.gfid.string /mnt/ours/d/$1 | tr -d '\0'; }
file=$(gfid file) directory=$(gfid directory) lost=.glusterfs-anonymous-inode-lost+found
lose 0
mv /mnt/ours/d/file /mnt/ours/d/.glusterfs-anonymous-inode-$file
mv /mnt/ours/d/directory /mnt/ours/d/.glusterfs-anonymous-inode-$directory
revive
heal ours
matches ours
rmdir /mnt/ours/d /mnt/model/d
fails 'not permitted' ls /mnt/ours/$lost

# GlusterFS's `heal info` reads only the indices.
if [ $servers = ours ]; then
    for kept in $file $directory; do
        [ $(gluster volume heal v info | grep -cF "/$lost/$kept - Has lost its name") = $count ]
    done
fi

# The brick that has missed the renames has its fragments too.
detach ours
lose $last
"$lockstep" mount.glusterfs $host:/v /mnt/ours -o aux-gfid-mount
seq 100000 | cmp - /mnt/ours/.gfid/$file
seq 100000 | cmp - /mnt/ours/.gfid/$directory/inner
detach ours
revive

# GlusterFS's client and healer take it for an ordinary directory.
heal theirs
attach theirs
seq 100000 | cmp - /mnt/theirs/$lost/$file
