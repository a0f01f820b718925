# Fills /mailbox/image with the kernel's GFS2. Every inode gets an owner of its own, by which it is recognized under another name.
set -e
mount -i -t gfs2 -o loop /mailbox/image /mnt
cd /mnt
mkdir -p one/two/three many
for number in $(seq 120); do
    echo "$number" >"many/$(printf "%0$((number % 90 + 1))d" "$number")"
done
seq 60000 >one/large
seq 2000 | dd of=one/two/sparse bs=1M seek=3000 status=none
ln one/large one/two/three/second
ln -s large one/link
mkfifo one/fifo
for number in 1 2 3 4; do
    setfattr -n "user.part$number" -v "$(seq -s , $((number * 150)))" one/large
done
setfattr -n user.short -v value one/two
rm many/*7
mv many/*33 one/two/three
number=0
find . -mindepth 1 | while read -r path; do chown -h $((number += 1)) "$path"; done
cd /
umount /mnt
