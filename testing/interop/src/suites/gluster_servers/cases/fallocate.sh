# Preallocates, punches and zeroes ranges. GlusterFS's client turns `-z` into a plain allocation while the kernel
# zeroes parts of cached pages, so only what the bricks return is compared.
stored() { dd if="$1" iflag=nocache count=0 status=none; md5sum "$1"; }
fallocate -l 100000 f; stat -c %s f; fallocate -n -l 200000 f; stat -c %s f; yes | head -c 100000 > f
fallocate -p -o 8192 -l 8192 f; stored f; fallocate -z -o 20000 -l 30000 f; stored f; fallocate -z -o 90000 -l 30000 f; stat -c %s f; stored f
fallocate -c -o 0 -l 4096 f; fallocate -i -o 0 -l 4096 f; fallocate -l 0 f; fallocate -o 5 -l 100 missing/f; fallocate -n -z -o 200000 -l 4096 f; stat -c %s f
fallocate -l 10G huge; rm -f huge
