//! A second installation of the driver, for a pool that requires TLS.

use super::cluster::Cluster;
use super::manifests::{claim, existing, writer};
use super::pods::assert_writing;

const DRIVER: &str = "secure.csi.lockstep";

/// Prints a new key and its self-signed certificate.
fn new_identity(name: &str) -> String {
    format!(
        "openssl req -x509 -newkey rsa:2048 -nodes -days 1 -subj /CN={name} -keyout - -out - 2> /dev/null"
    )
}

/// The mount must also use a renewed Secret, when it next connects.
pub fn from_a_secret(cluster: &Cluster) {
    let server = cluster.server("secure");
    let control = cluster.control();
    server.run(&format!(
        "{} > /etc/ssl/glusterfs.key; openssl x509 -in /etc/ssl/glusterfs.key -out /etc/ssl/glusterfs.pem",
        new_identity("secure")
    ));
    control.write("/root/ca.crt", &server.run("cat /etc/ssl/glusterfs.pem"));
    // The server trusts only the latest certificate.
    let renew = || {
        let certificate = control.run(&format!(
            "cd /root; {} > tls.key; openssl x509 -in tls.key | tee tls.crt
            kubectl create secret generic gluster-tls --from-file tls.key,tls.crt,ca.crt --dry-run=client -o json | kubectl apply -f - >&2",
            new_identity("kubernetes")
        ));
        server.write("/etc/ssl/glusterfs.ca", &(server.run("cat /etc/ssl/glusterfs.pem") + &certificate));
        certificate
    };
    renew();
    server.run(
        "install -D /dev/null /var/lib/glusterd/secure-access; glusterd
        gluster volume create data secure:/var/lib/lockstep/data force
        gluster volume set data server.ssl on; gluster volume set data client.ssl on
        gluster volume set data auth.ssl-allow secure,kubernetes
        gluster volume start data; gluster volume quota data enable; mount -t glusterfs secure:/data /mnt",
    );
    cluster.install("secure", &format!("--set 'servers={{secure}},driverName={DRIVER},storageClass.name=secure,tls.secretName=gluster-tls'"));
    let mut whole = existing("whole", "data");
    whole[0]["spec"]["csi"]["driver"] = DRIVER.into();
    cluster.apply(&[&whole[..], &[writer("writer", "node0", "whole")]].concat());
    cluster.await_pods("pod/writer");
    assert_writing(cluster, "writer", "secure", "/mnt/writer.log");

    let line = renew().lines().nth(5).unwrap().to_owned();
    let node = cluster.server("node0");
    node.wait(&format!("grep -F {line} /var/lib/lockstep-csi/{DRIVER}/files/etc/ssl/glusterfs.pem"));
    node.run("pkill -KILL -f 'mount[.]glusterfs --worker'");
    assert_writing(cluster, "writer", "secure", "/mnt/writer.log");
    if cluster.has_sidecars() {
        cluster.apply(&[claim("new", "secure", "10Mi")]);
        control.wait("kubectl get pvc new | grep Bound");
    }
    cluster.clean();
    control.run("helm uninstall secure");
}
