//! Tests volume options that applications can observe. A script must print the same on Lockstep's brick as on
//! GlusterFS's.

use std::fs;

use anyhow::ensure;
use fixtures::container_pool::Implementation;
use fixtures::container_pool::Pool;

use super::cases::transcript;
use super::volume::{Setup, Volume};
use super::{GlusterContext, NEEDS, shell};
use crate::scenario::{Need, Scenario};

/// A translator type, an option name and its value.
type TranslatorOption = (&'static str, &'static str, &'static str);

const POSIX: &str = "storage/posix";

/// A test of some volume options. The script `before` prepares files without the options, and `script` runs
/// once they are set.
struct Trial {
    mount: &'static [&'static str],
    options: &'static [TranslatorOption],
    before: &'static str,
    script: &'static str,
}

impl Trial {
    fn run(&self) -> anyhow::Result<()> {
        let transcript_on = |implementation| -> anyhow::Result<String> {
            let setup = Setup { mount: self.mount, ..Setup::default() };
            let mut volume = Volume::start_with(&[implementation], setup)?;
            shell(&volume.mount(), self.before)?;
            volume.set(&[implementation], self.options)?;
            transcript(&volume.mount(), self.script)
        };
        let expected = transcript_on(Implementation::GlusterFs)?;
        let found = transcript_on(Implementation::Lockstep)?;
        ensure!(found == expected, "the original:\n{expected}\nours:\n{found}");
        Ok(())
    }
}

macro_rules! trials {
    ($($name:literal $mount:expr, $options:expr, $before:literal, $script:expr;)*) => {
        &[$(Scenario {
            name: $name,
            quick: false,
            needs: &[Need::All(NEEDS), Need::Program("setfacl"), Need::Program("setpriv")],
            run: |_| Trial { mount: $mount, options: $options, before: $before, script: $script }.run(),
        }),*]
    };
}

/// One test scenario for each group of volume options, which checks that they have the same effect on a
/// Lockstep brick as on a GlusterFS brick.
#[rustfmt::skip]
pub const TRIALS: &[Scenario<GlusterContext>] = trials![
    "read-only-volume" &[], &[("features/read-only", "read-only", "on")],
        "echo old > f; mkdir d",
        "cat f; echo new > f; echo x > g; rm f; mkdir e; rmdir d; chmod 600 f; ln f h; mv f h; touch f
         setfattr -n user.a -v 1 f; truncate -s 1 f; ls";
    "write-once-volume" &[], &[("features/worm", "worm", "on")],
        "echo old > f; mkdir d",
        "cat f; echo b >> f; echo c > f; rm f; mv f g; ln f h; truncate -s 0 f; rmdir d; cat f; echo new > g; cat g; ls";
    "squashed-root" &[], &[("protocol/server", "root-squash", "on"), ("protocol/server", "anonuid", "1234")],
        "echo secret > f; chmod 600 f; mkdir d; chmod 777 d",
        "touch d/f; mkdir d/e; stat -c '%n %u %g' d/*; touch g; chown 1:1 d/f; stat -c %u d/f";
    "squashed-users" &[], &[("protocol/server", "all-squash", "on"), ("protocol/server", "anongid", "77")],
        "mkdir d; chmod 777 d",
        "setpriv --reuid=1000 --regid=1000 --clear-groups touch d/f; touch d/g; stat -c '%n %u %g' d/*";
    "forced-permissions" &[], &[
            (POSIX, "create-mask", "0750"), (POSIX, "force-create-mode", "0004"),
            (POSIX, "create-directory-mask", "0755"), (POSIX, "force-directory-mode", "0022"),
        ],
        "true",
        "umask 0; touch f; mkdir d; mkfifo p; install -m 4777 /dev/null s; stat -c '%n %a' f d p s; chmod 777 f; stat -c %a f";
    "few-names" &[], &[(POSIX, "max-hardlinks", "3")],
        "touch f",
        "for n in 1 2 3 4; do ln f f$n; done; stat -c %h f; rm f1; ln f f4; ls";
    "an-owner-of-its-own" &[], &[(POSIX, "brick-uid", "36"), (POSIX, "brick-gid", "37")],
        "true",
        "stat -c '%u %g' .";
    "room-that-is-kept-free" &[], &[(POSIX, "reserve", "2GB")],
        "echo kept > f; echo old > g; mkdir d",
        "df --output=avail . | tail -1; echo x > new; mkdir e; ln f h; ln -s f s; setfattr -n user.a -v 1 f; cat f
         printf K | dd of=f conv=notrunc status=none; cat f; mv f d/f; rm g; ls -R";
    "times-of-the-server" &[], &[(POSIX, "ctime", "off")],
        "echo a > f; mkdir d; touch -d @1000 f d",
        "stat -c %Y f; echo b >> f; touch d/g; for p in f d d/g; do test $(stat -c %Y $p) -gt 2000 && echo $p is newer; done
         touch -d @5 f; stat -c '%Y %X' f; getfattr --only-values -n glusterfs.get_real_filename:F .; echo
         getfattr --only-values -n glusterfs.get_real_filename:nothing .";
    "access-lists-of-users" &["--acl"], &[],
        "true",
        include_str!("acl.sh");
];

/// Every option that the installed GlusterFS lists must be classified as implemented, without effect, or
/// unsupported.
pub fn have_classes() -> anyhow::Result<()> {
    let pool = Pool::start(&[Implementation::GlusterFs])?;
    let keys = pool.run(
        0,
        "gluster --mode=script volume create v gluster-00-servers:/srv/b force > /dev/null
         for volume in v all; do gluster volume get $volume all | awk 'NR > 2 && NF { print $1 }'; done
         gluster volume set help | sed -n 's/^Option: //p'",
    )?;
    ensure!(keys.lines().count() > 500, "the original lists only:\n{keys}");
    let unclassified: Vec<&str> =
        keys.lines().filter(|key| gluster_conf::options::support(key, "").is_none()).collect();
    ensure!(unclassified.is_empty(), "these options have no class: {unclassified:?}");
    Ok(())
}

/// With cache invalidation, a client must see another's changes although it caches metadata for minutes.
pub fn cache_invalidation(implementation: Implementation) -> anyhow::Result<()> {
    const CACHE: &str = "performance/md-cache";
    const UPCALL: &str = "features/upcall";
    const OPTIONS: &[TranslatorOption] = &[
        (UPCALL, "cache-invalidation", "on"),
        (UPCALL, "cache-invalidation-timeout", "600"),
        (CACHE, "cache-invalidation", "on"),
        (CACHE, "md-cache-timeout", "600"),
    ];
    let mount = &["--attribute-timeout=0", "--entry-timeout=0"];
    let volume =
        Volume::start_with(&[implementation], Setup { mount, options: OPTIONS, ..Setup::default() })?;
    volume.with_second_mount(|first, second| {
        let see = |what: &str, script: &str, expected: &str| -> anyhow::Result<()> {
            let mut found = String::new();
            // The upcall arrives shortly after the change.
            for _ in 0..50 {
                found = shell(second, script)?;
                if found == expected {
                    return Ok(());
                }
                std::thread::sleep(std::time::Duration::from_millis(100));
            }
            anyhow::bail!("{what}: the other client finds\n{found}instead of\n{expected}")
        };
        fs::write(first.join("f"), "1")?;
        see("a new file", "stat -c '%s %a' f", "1 644\n")?;
        fs::write(first.join("f"), "four")?;
        see("a file that was written", "stat -c '%s %a' f", "4 644\n")?;
        shell(first, "chmod 600 f; chown 7 f")?;
        see("permissions and an owner", "stat -c '%s %a %u' f", "4 600 7\n")?;
        shell(first, "ln f g")?;
        see("another name", "stat -c %h f", "2\n")?;
        shell(first, "mv f h; mkdir d")?;
        see("a file that was moved", "ls; stat -c %h g", "d\ng\nh\n2\n")?;
        shell(first, "rm h")?;
        see("a name that is gone", "ls; stat -c %h g", "d\ng\n1\n")
    })
}
