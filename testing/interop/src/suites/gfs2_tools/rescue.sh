# $1: lockstep, $2: a device, $3: a directory. Mounts the file system inside a chroot, as a rescue system does.
# The chroot is a bind mount of the host's root. It must stay private to this script, because its directory is deleted afterwards.
unshare --mount --propagation private bash -euc '
scratch=$(dirname "$3") root=$(dirname "$3")/root
mkdir "$root"
mount --bind / "$root"; mount -o remount,bind,ro "$root"
mount --bind "$scratch" "$root$scratch"
mount --bind /dev "$root/dev"; mount -t proc proc "$root/proc"
chroot "$root" "$1" mount.gfs2 "$2" "$3"
echo here > "$root/$3/file"
test ! -e "$3/file"
chroot "$root" "$1" gfs2 quota list "$3"
umount "$root/$3"' rescue "$@"
