# Every kind of file, under enough names that some of each have to move.
set -e
mkdir -p tree/a/b tree/shared
cd tree
chown 7:8 shared; chmod 2770 shared; setfacl -d -m u:9:rw shared; setfattr -n user.dir -v kept shared
for n in 1 2 3 4 5 6; do
    head -c ${n}0000 /dev/urandom > plain$n; chown $n:9 plain$n; setfattr -n user.k -v v$n plain$n; touch -d "2001-02-0$n" plain$n
    : > a/empty$n
    echo $n > a/b/linked$n; ln a/b/linked$n a/second$n; ln a/b/linked$n third$n
    ln -s plain$n symbolic$n; chown -h $n symbolic$n
    mkfifo -m 640 a/pipe$n; ln a/pipe$n a/b/pipe$n; mknod a/device$n c 1 30$n
    truncate -s 8M sparse$n; echo $n | dd of=sparse$n bs=1M seek=$n conv=notrunc status=none
    echo $n > shared/acl$n; setfacl -m g:$n:r shared/acl$n
    echo $n > a/setid$n; chmod 6755 a/setid$n
    # The mode of a link file.
    echo $n > a/sticky$n; chmod 1000 a/sticky$n
    echo $n > a/old$n; mv a/old$n a/b/renamed$n
done
