//! Both implementations must enforce a quota limit that either of them has set.

use anyhow::ensure;

use super::stage::{Implementation, Stage};

/// Defines the shell function `spend`, which writes 6 MiB in 64 KiB pieces as a user with a 4 MiB limit, and
/// prints any quota error. The kernel reserves less than one piece ahead.
const SPEND: &str = r#"spend() {
  setpriv --reuid 4711 --regid 4711 --clear-groups dd if=/dev/zero of=$top/spent/file bs=64k count=96 2>&1 |
    sed -n "s/.*: //; /exceeded/p"
}
"#;

/// Sets a quota limit with `setter`, and checks that both the kernel's GFS2 and Lockstep enforce it.
pub fn limit_holds(stage: &mut Stage, setter: Implementation) -> anyhow::Result<()> {
    stage.make(128, "-J 8 -c 1")?;
    let limit = match setter {
        Implementation::Kernel => "setquota -u 4711 0 4096 0 0 $top",
        Implementation::Ours => "$lockstep gfs2 quota limit $top --user 4711 4M",
    };
    stage.mounted(setter, "quota=on", &format!("mkdir $top/spent; chown 4711:4711 $top/spent\n{limit}"))?;
    let disk = stage.disk();
    let limited = stage.shelf().join("limited.img");
    std::fs::rename(&disk, &limited)?;
    for maker in Implementation::ALL {
        std::fs::copy(&limited, &disk)?;
        let output = stage.mounted(maker, "quota=on", &format!("{SPEND}\nspend"))?;
        ensure!(output.trim() == "Disk quota exceeded", "{}: {output}", maker.name());
        stage.check()?;
    }
    Ok(())
}
