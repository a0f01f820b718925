# Unpacks Debian 13's gfs2-utils, with its libraries, into the current directory.
set -eu
rm -rf apt root
mkdir -p apt/lists/partial apt/archives/partial root
: >apt/status
echo "deb [target=Packages signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian trixie main" >apt/sources.list
state=$PWD/apt
apt() {
    apt-get -q -y -o Dir::State="$state" -o Dir::State::status="$state/status" -o Dir::Cache="$state" \
        -o Dir::Etc::SourceList="$state/sources.list" -o Dir::Etc::SourceParts=- -o APT::Sandbox::User=root "$@"
}
apt update
(cd apt/archives && apt download gfs2-utils libc6 libuuid1)
for package in apt/archives/*.deb; do
    dpkg-deb --extract "$package" root
done
loader=$(find "$PWD/root/usr/lib" -type f -name 'ld-linux*')
printf '#!/bin/sh\nexec %s --library-path %s %s "$@"\n' "$loader" "${loader%/*}" "$PWD/root/usr/sbin/fsck.gfs2" >fsck.gfs2
chmod +x fsck.gfs2
./fsck.gfs2 -V | grep 3.6.1
rm -rf apt
