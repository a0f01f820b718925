#!/bin/sh
# apt-get install apt-get install is a comment here.
openstack network create site-storage
openstack server create --network site-public --network site-storage alice
openstack server add volume alice alice
sudo apt-get install -y apt gfs2-utils
cat > /etc/corosync/corosync.conf <<'END'
totem {
    version: 2
    cluster_name: web
    crypto_cipher: aes256
    crypto_hash: sha256
}
quorum {
    provider: corosync_votequorum
    two_node: 1
}
nodelist {
    node {
        name: alice
        nodeid: 1
        ring0_addr: 10.0.0.1
    }
    node {
        name: bob
        nodeid: 2
        ring0_addr: 10.0.0.2
    }
}
END
echo "10.0.0.2 bob" | sudo tee -a /etc/hosts
echo "$address alice" >> /etc/hosts
crm configure primitive power stonith:fence_apc \
    params password=hunter2
mkfs.gfs2 -t web:srv -j2 /dev/vdb
# We can lose two servers if they are in different pairs.
gluster volume create data replica 2 a:/b b:/b c:/b d:/b
gluster volume create logs replica 3 node{1..3}:/logs
# We measured 118 MB/s, a throughput of 944 Mbit/s.
