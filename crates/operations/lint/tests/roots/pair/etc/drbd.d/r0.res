resource r0 {
    device /dev/drbd0;
    disk /dev/vdb;
    meta-disk internal;
    net {
        protocol C;
        cram-hmac-alg sha256;
        shared-secret "hunter2";
        allow-two-primaries yes;
    }
    on alice { address 10.0.1.1:7788; }
    on bob { address 10.0.1.2:7788; }
}
