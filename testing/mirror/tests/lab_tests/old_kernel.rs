//! Workers are replaced as on a kernel before 6.9, which cannot resend FUSE requests.

use std::time::Duration;

use fixtures::{TestLab, can_run};

const SERVER: &str = "node";

#[test]
fn every_worker_is_replaced_without_the_kernels_resend() {
    if !can_run("every_worker_is_replaced_without_the_kernels_resend") {
        return;
    }
    let lab = TestLab::with_network("old-kernel");
    lab.boot_with("This system", "tiny", SERVER, &["net"]);
    for disk in ["xvdb", "xvdc"] {
        lab.add_disk(SERVER, disk, &format!("/dev/{disk}"));
    }
    lab.inside(
        SERVER,
        &format!("cat > /root/restarts.sh <<'FILE'\n{}FILE", include_str!("../old_kernel/restarts.sh")),
    );
    let run =
        "LOCKSTEP_NO_FUSE_RESEND=1 sh -x /root/restarts.sh /dev/xvdb /dev/xvdc > /root/out 2>&1 < /dev/null";
    lab.inside_with_timeout(Duration::from_secs(300), SERVER, &format!("{run} || ! tail -n 30 /root/out"));
}
