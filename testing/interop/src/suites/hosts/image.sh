# Builds root.img, vmlinuz and initrd of the Debian release $1 in the current directory. $2 is the administrator's public key,
# and $3 the architecture.
set -eu
PATH=$PATH:/usr/sbin:/sbin
SUITE=$1
ARCHITECTURE=$3
export KEY="$2"
export ORIGINALS='corosync dlm-controld drbd-utils gfs2-utils glusterfs-cli glusterfs-client glusterfs-common glusterfs-server
    pacemaker pacemaker-cli-utils pacemaker-common pacemaker-resource-agents'
BASE="linux-image-$ARCHITECTURE initramfs-tools zstd systemd-sysv udev dbus libpam-systemd login openssh-server sudo kmod iproute2
    procps apparmor"
SYSTEM='cron nftables firewalld psmisc attr openssl python3 python3-apt needrestart unattended-upgrades logrotate fdisk'
STORAGE='e2fsprogs xfsprogs lvm2 cryptsetup-bin open-iscsi multipath-tools sg3-utils targetcli-fb'
SERVICES='nfs-kernel-server postgresql pcs libvirt-daemon-system libvirt-clients qemu-system-x86'
SECURITY='selinux-policy-default policycoreutils selinux-utils'
case $SUITE in
bookworm) AGENTS='resource-agents fence-agents' ;;
*) AGENTS='resource-agents fence-agents-scsi' ;;
esac
PACKAGES="$BASE $SYSTEM $STORAGE $SERVICES $SECURITY $AGENTS $ORIGINALS"
printf 'force-unsafe-io\npath-exclude=/usr/share/locale/*\n' >dpkg.cfg
if [ "$ARCHITECTURE" = arm64 ]; then
    PACKAGES=$BASE
    ORIGINALS=
    # depmod unpacks every module, several times and under emulation.
    printf 'path-exclude=*/lib/modules/*/kernel/%s/*\n' drivers fs net sound >>dpkg.cfg
    printf 'path-include=*/lib/modules/*/kernel/%s*\n' drivers/block/loop drivers/block/virtio drivers/char/hw_random/virtio \
        drivers/net/virtio drivers/net/net_failover fs/9p fs/ext4 fs/jbd2 fs/mbcache fs/netfs net/9p/9pnet. net/9p/9pnet_virtio net/core >>dpkg.cfg
fi

cat >customize <<'END'
set -eu
cd "$1"
inside() { chroot . "$@"; }

# A repository with the originals under a higher version number, for upgrades.
mkdir srv/updates
[ -z "$ORIGINALS" ] || inside sh -c "cd /srv/updates && apt-get -q -o APT::Sandbox::User=root download $(echo $ORIGINALS)"
for package in $(find srv/updates -name '*.deb'); do
    dpkg-deb --raw-extract "$package" tmp/package
    sed -i -e '/^Version:/s/$/+update/' -e '/Depends:/s/(= /(>= /g' tmp/package/DEBIAN/control
    dpkg-deb -Zgzip -z1 --build tmp/package "$package"
    cat tmp/package/DEBIAN/control
    printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' "${package##*/}" "$(stat -c %s "$package")" "$(sha256sum <"$package" | cut -d' ' -f1)"
    rm -r tmp/package
done | sed '/^dpkg-deb/d' >srv/updates/Packages
rm -f etc/apt/sources.list.d/*
echo 'deb [trusted=yes] file:/srv/updates ./' >etc/apt/sources.list

inside useradd --create-home --shell /bin/bash --groups sudo --no-user-group admin
echo admin:admin | inside chpasswd
echo 'admin ALL=(ALL) NOPASSWD: ALL' >etc/sudoers.d/admin
mkdir home/admin/.ssh
echo "$KEY" >home/admin/.ssh/authorized_keys
inside chown -R admin home/admin

# The kernel's command line names the guest, and the last byte of its MAC address selects its IP addresses.
rm -f etc/hostname etc/resolv.conf
: >etc/machine-id
printf '127.0.0.1 localhost\n10.0.0.2 alpha\n10.0.0.3 bravo\n10.0.0.4 charlie\n10.0.0.5 delta\n' >etc/hosts
for host in 2 3 4 5; do
    printf '[Match]\nMACAddress=52:54:00:00:00:0%s\n[Network]\nAddress=10.0.0.%s/24\nAddress=10.0.1.%s/24\nLinkLocalAddressing=no\n' \
        $host $host $host >etc/systemd/network/$host.network
done
echo '/dev/vda / ext4 defaults 0 0' >etc/fstab

# Emulation is slow, so a scenario enables the services that it needs.
for link in etc/systemd/system/*.wants/*; do
    case ${link##*/} in
    ssh.service | cron.service | getty@* | remote-fs.target | lvm2-* | dm-event.socket | blk-availability.service) ;;
    nfs-client.target | rpcbind.socket | iscsid.socket | apparmor.service) ;;
    *) rm "$link" ;;
    esac
done
inside systemctl enable systemd-networkd systemd-networkd-wait-online
[ -z "$ORIGINALS" ] || inside systemctl disable firewalld
inside systemctl mask man-db.timer dpkg-db-backup.timer systemd-tmpfiles-clean.timer

# update-initramfs was diverted, so that the initrd is built only once.
printf 'virtio_pci\nvirtio_blk\next4\n' >>etc/initramfs-tools/modules
printf 'MODULES=list\nCOMPRESSLEVEL=1\nRESUME=none\n' >etc/initramfs-tools/conf.d/small
rm usr/sbin/update-initramfs
inside dpkg-divert --rename --remove /usr/sbin/update-initramfs
inside update-initramfs -c -k "$(ls lib/modules)"
END

# The registration of the emulator ends with the mount.
cat >bootstrap <<'END'
set -eu
if [ "$1" = --architectures=arm64 ]; then
    mount -t binfmt_misc binfmt_misc /proc/sys/fs/binfmt_misc
    [ -e /proc/sys/fs/binfmt_misc/qemu-aarch64 ] || cat /usr/lib/binfmt.d/qemu-aarch64.conf >/proc/sys/fs/binfmt_misc/register
fi
exec mmdebstrap "$@"
END

rm -rf root root.img
# In its own mount namespace, nothing that mmdebstrap mounts is below `root` when that is deleted.
unshare --mount --pid --fork --mount-proc --propagation private \
    sh bootstrap --architectures="$ARCHITECTURE" --skip=check/qemu --mode=root --variant=apt --include="$(echo $PACKAGES)" \
    --aptopt='APT::Sandbox::User "root"' --dpkgopt=dpkg.cfg \
    --essential-hook='chroot "$1" dpkg-divert --rename --local /usr/sbin/update-initramfs' \
    --essential-hook='ln -s /bin/true "$1/usr/sbin/update-initramfs"' \
    --customize-hook='sh customize "$1"' "$SUITE" root "deb http://deb.debian.org/debian $SUITE main"
if [ -d root/etc/selinux/default ]; then
    unshare --pid --fork --mount-proc=root/proc chroot root setfiles -m -F /etc/selinux/default/contexts/files/file_contexts /
fi
cp root/boot/vmlinuz-* vmlinuz
cp root/boot/initrd.img-* initrd
mke2fs -q -t ext4 -E lazy_itable_init=0,lazy_journal_init=0 -d root root.img 6G
rm -rf root customize bootstrap dpkg.cfg
