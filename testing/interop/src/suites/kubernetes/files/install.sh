# Unpacks Kubernetes and Helm from conda-forge, and Debian's etcd, containerd, runc and BusyBox, into the current directory.
set -eu
rm -rf bin conda debian
micromamba create --yes --quiet --channel conda-forge --prefix "$PWD/conda" \
    kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 kubernetes-helm
mkdir bin debian
(cd debian && apt-get -q -o APT::Sandbox::User=root download busybox-static containerd etcd-server runc)
for package in debian/*.deb; do
    dpkg-deb --extract "$package" debian/root
done
for program in conda/bin/* debian/root/bin/* debian/root/usr/bin/* debian/root/usr/sbin/*; do
    [ ! -e "$program" ] || ln -sf "../$program" bin/
done
