# Gives a QEMU guest what container.sh gives a container.
set -e
sectors=$(($(blockdev --getsz /dev/vda) / 2))
addpart /dev/vda 1 0 $sectors
addpart /dev/vda 2 $sectors $sectors
ln -s /dev/vda1 /run/test-disk
ln -s /dev/vda2 /run/scratch-disk
modprobe --all fuse dm-mod dm-zero sd_mod
