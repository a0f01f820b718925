//! MooseFS from Debian's packages, with two copies of each chunk and otherwise default settings.

use fixtures::container_pool::{Implementation, Pool};

const MASTER: &str = "mkdir /srv/master; printf 'MFSM NEW' > /srv/master/metadata.mfs
echo '* / rw,alldirs,admin,maproot=0:0' > /run/exports
printf '%s\n' WORKING_USER=root WORKING_GROUP=root DATA_PATH=/srv/master EXPORTS_FILENAME=/run/exports > /run/master.cfg
mfsmaster -c /run/master.cfg start";

/// Clients reach a chunk server at the address from which it has registered.
const CHUNK_SERVER: &str = "mkdir /srv/state /srv/chunks; echo /srv/chunks > /run/disks
printf '%s\n' WORKING_USER=root WORKING_GROUP=root DATA_PATH=/srv/state HDD_CONF_FILENAME=/run/disks \
    MASTER_HOST=gluster-00-clients > /run/chunks.cfg
mfschunkserver -c /run/chunks.cfg start";

/// Starts a chunk server on each server and the master on the first, and mounts the file system at each of `mounts`.
pub fn deploy(servers: usize, mounts: &[&str]) -> anyhow::Result<Pool> {
    let pool = Pool::start(&vec![Implementation::Lockstep; servers])?;
    pool.run(0, MASTER)?;
    for server in 0..servers {
        pool.stop_glusterd(server)?;
        pool.run(server, CHUNK_SERVER)?;
    }
    for mount in mounts {
        pool.run_at_client(&format!(
            "mkdir {mount}; mfsmount -H gluster-00-clients {mount}; cd {mount}; mfssetgoal 2 .
            until rm -f probe; echo x > probe; mfsfileinfo probe | grep -q 'copy 2'; do sleep 0.2; done; rm probe"
        ))?;
    }
    Ok(pool)
}
