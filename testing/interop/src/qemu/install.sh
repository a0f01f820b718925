# Unpacks QEMU with its libraries, and Debian's newest kernel, into the current directory.
set -eu
PATH=$PATH:/usr/sbin:/sbin
SUITE=trixie
rm -rf apt root initrd.d
mkdir -p apt/lists/partial apt/archives/partial root initrd.d/modules initrd.d/host
: >apt/status
for suite in $SUITE $SUITE-backports; do
    echo "deb [arch=amd64 target=Packages signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian $suite main"
done >apt/sources.list
state=$PWD/apt
apt() {
    apt-get -q -y -o Dir::State="$state" -o Dir::State::status="$state/status" -o Dir::Cache="$state" \
        -o Dir::Etc::SourceList="$state/sources.list" -o Dir::Etc::SourceParts=- -o APT::Sandbox::User=root "$@"
}
apt update
apt install --download-only --no-install-recommends qemu-system-x86 qemu-system-arm busybox-static
kernel=$(apt install --simulate --no-install-recommends -t $SUITE-backports linux-image-amd64 |
    awk '$1 == "Inst" && $2 ~ /^linux-[a-z]+-[0-9]/ { print $2 }')
(cd apt/archives && apt download $kernel)
for package in apt/archives/*.deb; do
    dpkg-deb --extract "$package" root
done
[ -e root/lib ] || ln -s usr/lib root/lib
release=$(ls root/lib/modules)
depmod --basedir root "$release"
cp "$(find root -type f -name 'vmlinuz*' | head -n 1)" vmlinuz

# The initrd mounts the host's root, as User Mode Linux does by itself.
cp root/usr/bin/busybox initrd.d
number=100
for module in $(modprobe --dirname root --set-version "$release" --show-depends --all \
    virtio_pci virtio_blk virtio_net 9pnet_virtio 9p overlay | awk '$1 == "insmod" && !seen[$2]++ { print $2 }'); do
    number=$((number + 1))
    initrd.d/busybox xzcat "$module" >initrd.d/modules/$number.ko
done
cat >initrd.d/init <<'END'
#!/busybox sh
set -e
for module in /modules/*; do /busybox insmod $module; done
/busybox ip link set eth0 name vec0
/busybox mount -t 9p -o ro,trans=virtio,cache=loose,msize=512000 root /host
/busybox mount -t devtmpfs devtmpfs /host/dev
/busybox ln -s vda /host/dev/ubda
exec /busybox switch_root /host "$lockstep_init"
END
chmod +x initrd.d/init
(cd initrd.d && find . | ./busybox cpio -o -H newc) >initrd
rm -rf apt initrd.d
