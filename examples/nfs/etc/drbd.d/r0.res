resource r0 {
    device /dev/drbd0;
    disk /dev/xvdb;
    meta-disk internal;
    net {
        protocol C;
        cram-hmac-alg sha256;
        shared-secret "replace with: openssl rand -hex 24";
        allow-two-primaries yes;
        after-sb-0pri discard-zero-changes;
        after-sb-1pri consensus;
        after-sb-2pri disconnect;
    }
    disk {
        fencing resource-and-stonith;
        resync-rate 100M;
        c-min-rate 20M;
    }
    handlers { fence-peer "/usr/bin/lockstep cluster fence-peer"; }
    on alpha { address 10.0.0.2:7788; }
    on bravo { address 10.0.0.3:7788; }
}
