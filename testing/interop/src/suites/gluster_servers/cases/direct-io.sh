# O_DIRECT reads and writes, aligned and unaligned.
dd if=/dev/zero bs=4096 count=64 2>/dev/null | tr '\0' 'a' > f
dd if=f of=g bs=4096 iflag=direct oflag=direct 2>/dev/null; echo $?; cmp f g && echo equal
dd if=/dev/zero of=g bs=512 seek=3 count=5 oflag=direct conv=notrunc 2>/dev/null; echo $?; md5sum g
dd if=/dev/zero of=g bs=100 seek=3 count=5 oflag=direct conv=notrunc 2>/dev/null; echo $?; md5sum g; stat -c %s g
