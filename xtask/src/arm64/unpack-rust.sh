# Unpacks Debian 12's Rust compiler, with its standard library for arm64, into the current directory.
set -eu
rm -rf apt usr
mkdir -p apt/lists/partial apt/archives/partial
: >apt/status
options="arch=amd64,arm64 target=Packages signed-by=/usr/share/keyrings/debian-archive-keyring.gpg"
printf "deb [$options] http://deb.debian.org/%s main\n" "debian bookworm" "debian-security bookworm-security" >apt/sources.list
state=$PWD/apt
apt() {
    apt-get -q -y -o Dir::State="$state" -o Dir::State::status="$state/status" -o Dir::Cache="$state" -o APT::Architectures=amd64,arm64 \
        -o Dir::Etc::SourceList="$state/sources.list" -o Dir::Etc::SourceParts=- -o APT::Sandbox::User=root "$@"
}
apt update
# The host's own C library, linker and base libraries stay in use.
compiler=$(apt install --simulate --no-install-recommends rustc-web |
    awk '$1 == "Inst" && $2 ~ /rust|llvm|^lib(z3|edit|bsd|xml|icu)/ { print $2 }')
(cd apt/archives && apt download $compiler libstd-rust-web-dev:arm64)
for package in apt/archives/*.deb; do
    dpkg-deb --extract "$package" .
done
rm -r apt
cat >rustc <<'END'
#!/bin/sh
LD_LIBRARY_PATH=${0%/*}/usr/lib/x86_64-linux-gnu exec "${0%/*}/usr/bin/rustc" --sysroot "${0%/*}/usr" "$@"
END
chmod +x rustc
