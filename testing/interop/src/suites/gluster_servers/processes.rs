//! The processes that `glusterd` runs: shared brick processes, the self-heal daemon and hook scripts.

use anyhow::ensure;
use fixtures::container_pool::Implementation;
use fixtures::container_pool::Pool;

/// Defines `volume`, a short form of the command, and `pids`, which lists the processes of a volume's running bricks.
const FUNCTIONS: &str = r#"set -e
volume() { gluster --mode=script --wignore volume "$@"; }
pids() { volume status "$1" | awk '/^Brick.* Y / { print $NF }' | sort -u; }
healer() { volume status "$1" shd | awk '/^Self-heal.* Y / { print $NF }'; }
host=gluster-00-servers
"#;

fn run(pool: &Pool, lines: &str) -> anyhow::Result<String> {
    pool.run(0, &format!("{FUNCTIONS}{lines}"))
}

fn wait_for(pool: &Pool, lines: &str) -> anyhow::Result<()> {
    pool.wait_for(0, &format!("{FUNCTIONS}{lines}"))
}

/// Bricks join and leave a shared process, while a file of another volume stays open in it.
pub fn multiplexed_bricks() -> anyhow::Result<()> {
    let pool = Pool::start(&[Implementation::Lockstep])?;
    let shared = run(
        &pool,
        "volume set all cluster.brick-multiplex on >&2; volume set all cluster.max-bricks-per-process 3 >&2
        for name in a b c d; do volume create $name $host:/srv/$name >&2; volume start $name >&2; done
        pids a",
    )?;
    let expect_shared = |names: &str| {
        let test = format!(
            "for name in a b c d; do [ \"$(pids $name)\" != {} ] || printf $name; done",
            shared.trim()
        );
        let found = run(&pool, &test)?;
        ensure!(found == names, "the first process serves the volumes {found:?} instead of {names:?}");
        Ok(())
    };
    expect_shared("abc")?;
    pool.mount("b", Implementation::GlusterFs)?;
    let path = pool.mounted("b").join("file");
    let file = std::fs::File::create(&path)?;

    run(&pool, "volume stop a")?;
    pool.stop_glusterd(0)?;
    pool.start_glusterd(0, Implementation::Lockstep)?;
    expect_shared("bc")?;
    run(&pool, "volume start a")?;
    expect_shared("abc")?;
    run(
        &pool,
        "volume stop c; volume set c server.manage-gids on; volume start c; [ $(pids c) != $(pids d) ]",
    )?;
    expect_shared("ab")?;
    // A port has one TLS configuration.
    run(&pool, "volume set a server.ssl on")?;
    expect_shared("b")?;

    std::os::unix::fs::FileExt::write_all_at(&file, b"still open", 0)?;
    file.sync_all()?;
    drop(file);
    run(&pool, "grep -q 'still open' /srv/b/file; gluster hand-back 2>&1 | grep brick-multiplex")?;
    run(&pool, &format!("volume stop b; ! grep -qs brick-mux /proc/{}/cmdline", shared.trim())).map(drop)
}

/// One daemon heals all volumes but those whose healing is off, and is replaced when it dies.
pub fn self_heal_daemon() -> anyhow::Result<()> {
    let pool = Pool::start(&[Implementation::Lockstep])?;
    run(
        &pool,
        "for name in a b; do volume create $name replica 2 $host:/srv/${name}0 $host:/srv/${name}1; volume start $name; done",
    )?;
    let first = run(&pool, "[ $(healer a) -eq $(healer b) ]; healer a")?;
    for name in ["a", "b"] {
        run(
            &pool,
            &format!(
                "for kind in data metadata entry; do volume set {name} cluster.$kind-self-heal off; done"
            ),
        )?;
        pool.mount(name, Implementation::GlusterFs)?;
    }
    run(&pool, "volume heal a disable; kill $(cat /run/gluster/vols/[ab]/*1.pid)")?;
    wait_for(&pool, "[ $({ pids a; pids b; } | wc -l) = 2 ]")?;
    pool.run_at_client("for name in a b; do date >/mnt/$name/file; umount /mnt/$name; done")?;
    run(&pool, "volume start a force; volume start b force")?;
    wait_for(&pool, "cmp /srv/b0/file /srv/b1/file")?;
    run(
        &pool,
        &format!("sleep 2; [ ! -e /srv/a1/file ]; [ $(healer b) = {0} ]; kill -KILL {0}", first.trim()),
    )?;
    wait_for(&pool, &format!("[ $(healer b) -ne {} ]", first.trim()))?;
    run(&pool, "[ ! -e /srv/a1/file ]; volume heal a enable")?;
    wait_for(&pool, "cmp /srv/a0/file /srv/a1/file")?;

    let threads = || run(&pool, "ls /proc/$(healer b)/task | wc -l");
    let before = threads()?;
    run(&pool, "for round in 1 2 3; do volume stop a; volume start a; done")?;
    wait_for(&pool, &format!("[ $(ls /proc/$(healer b)/task | wc -l) -le $(({} + 3)) ]", before.trim()))?;
    run(&pool, "pid=$(healer b); volume stop a; volume stop b; ! grep -qs glustershd /proc/$pid/cmdline")
        .map(drop)
}

/// Both servers run their hook scripts. The expected arguments are those of the original.
pub fn hooks(implementation: Implementation) -> anyhow::Result<()> {
    let pool = Pool::joined(&[implementation; 2])?;
    for server in 0..2 {
        pool.run(
            server,
            r#"cd /var/lib/glusterd/hooks/1; rm -f */*/*
            for directory in */*; do
                printf '#!/bin/sh\necho %s "$@" >>/run/%s\n' $(dirname $directory) $(basename $directory) >$directory/S1
                chmod 755 $directory/S1
            done"#,
        )?;
    }
    // GlusterFS computes the arguments of a `post` script only when it runs.
    for command in [
        "create v $host:/srv/a",
        "start v",
        "set v user.note x",
        "add-brick v $host:/srv/b",
        "stop v",
        "delete v",
    ] {
        run(&pool, &format!("volume {command}"))?;
        let event = command.split(' ').next().unwrap_or_default();
        (0..2).try_for_each(|server| pool.wait_for(server, &format!("grep ^{event} /run/post")))?;
    }
    let expected = "create --volname=v
start --volname=v --first=yes --version=1 --volume-op=start --gd-workdir=/var/lib/glusterd
set --volname=v -o user.note=x --gd-workdir=/var/lib/glusterd
add-brick --volname=v --version=1 --volume-op=add-brick --gd-workdir=/var/lib/glusterd
stop --volname=v --last=yes
delete --volname=v
";
    for (server, stage) in [(0, "pre"), (0, "post"), (1, "pre"), (1, "post")] {
        let found = pool.run(server, &format!("cat /run/{stage}"))?;
        ensure!(found == expected, "the {stage} hooks of server {server} got:\n{found}");
    }
    run(&pool, "grep ' : volume start v : SUCCESS$' /var/log/glusterfs/cmd_history.log").map(drop)
}

/// A server takes a new UUID only while nothing refers to the old one, and keeps the pool-wide options.
pub fn new_identity() -> anyhow::Result<()> {
    let pool = Pool::start(&[Implementation::Lockstep; 2])?;
    run(
        &pool,
        "volume set all cluster.server-quorum-ratio 60; old=$(gluster system:: uuid get)
        gluster --mode=script system:: uuid reset
        [ \"$(gluster system:: uuid get)\" != \"$old\" ]
        volume get all cluster.server-quorum-ratio | grep 60",
    )?;
    pool.join(2)?;
    run(&pool, "gluster --mode=script system:: uuid reset 2>&1 | grep 'already formed'").map(drop)
}

/// A brick that was started by hand on the port of `glusterd` can be mounted, here by a subdirectory.
pub fn brick_without_glusterd() -> anyhow::Result<()> {
    let pool = Pool::start(&[Implementation::Lockstep])?;
    run(&pool, "volume create v $host:/srv/a")?;
    pool.stop_glusterd(0)?;
    let client = format!("{} glusterfs", fixtures::program().display());
    let lines = format!(
        "cd /var/lib/glusterd/vols/v; mkdir /mnt/all /mnt/part
        {client} --entry-timeout=0 --xlator-option v-server.transport.socket.listen-port=24007 -f v.$host.*.vol
        {client} -f $PWD/v.tcp-fuse.vol /mnt/all; mkdir /mnt/all/part
        {client} -f $PWD/v.tcp-fuse.vol --subdir-mount /part /mnt/part
        touch /mnt/part/file; [ -e /srv/a/part/file ]; [ $(stat -c %i /mnt/part) = 1 ]"
    );
    run(&pool, &lines).map(drop)
}

/// A brick of a volume without redundancy returns from `reset-brick`, with its files or with a new disk if their loss is accepted.
pub fn distributed_brick_is_reset() -> anyhow::Result<()> {
    let pool = Pool::start(&[Implementation::Lockstep])?;
    run(&pool, "volume create v $host:/srv/a $host:/srv/b; volume start v")?;
    let count = |expected: &str| {
        pool.mount("v", Implementation::Lockstep)?;
        pool.run_at_client(&format!(
            "[ $(ls /mnt/v | wc -l) = {} ] && touch $(seq -f /mnt/v/%g 20) && umount /mnt/v",
            expected.trim()
        ))
    };
    count("0")?;
    run(
        &pool,
        "volume reset-brick v $host:/srv/b start; volume reset-brick v $host:/srv/b $host:/srv/b commit force",
    )?;
    count("20")?;
    run(&pool, "volume reset-brick v $host:/srv/b start; rm -r /srv/b; mkdir /srv/b")?;
    let commit = "reset-brick v $host:/srv/b $host:/srv/b commit";
    for words in [commit, "start v force"] {
        run(
            &pool,
            &format!("(gluster --mode=script volume {words} 2>&1 || true) | grep -e --accept-data-loss"),
        )?;
    }
    run(&pool, &format!("gluster --mode=script volume {commit} force 2>&1 | grep 'The volume lacks them'"))?;
    count(&run(&pool, "ls /srv/a | wc -l")?)?;
    count("20").map(drop)
}
