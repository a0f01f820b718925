//! Follows the quick starts of the manual, block by block.
//!
//! A block's first line says where it runs: `# On alpha and bravo`, `# On your workstation`, or
//! `# On bravo, after alpha has lost power`. The reader's own choices are the disk, the login and the fence device.

use std::process::Command;

use anyhow::{Context, ensure};
use fixtures::subprocess;

use super::bed::{Stage, Start};
use super::machine::Name;
use super::patience::LIMIT;
use super::power_switch;
use super::site::Site;

const FAILOVER_PAGE: &str = include_str!("../../../../../docs/quick-failover.md");
const GFS2_PAGE: &str = include_str!("../../../../../docs/quick-gfs2.md");
const GLUSTER_PAGE: &str = include_str!("../../../../../docs/quick-gluster.md");

pub const PAIR: &[Name] = &[Name::Alpha, Name::Bravo];

/// What a page prints, and what the reader types instead. Emulated guests that share two processors need a longer token.
const CHOICES: [(&str, &str); 3] = [
    ("/dev/xvdb", "/dev/vdb"),
    ("fence_openstack params cloud=site", "fence_switch params"),
    ("token: 3000", "token: 10000"),
];

/// The failover pair with its witness, before the power cut.
pub static FAILOVER: Stage = Stage {
    name: "failover",
    start: Start::Installed(Name::THREE),
    build: |site| set_up(site, FAILOVER_PAGE),
};

/// The shared GFS2 on DRBD, before the power cut.
pub static GFS2: Stage = Stage {
    name: "gfs2",
    start: Start::Installed(PAIR),
    build: |site| {
        install_fence_agent(site)?;
        set_up(site, GFS2_PAGE)
    },
};

/// The three-replica volume, before the power cut.
pub static VOLUME: Stage =
    Stage { name: "volume", start: Start::Installed(Name::THREE), build: |site| set_up(site, GLUSTER_PAGE) };

pub fn failover(site: &Site) -> anyhow::Result<()> {
    let output = try_it(site, FAILOVER_PAGE)?;
    ensure!(output.ends_with("\nhello"), "{output}");
    recover(site)
}

pub fn gfs2(site: &Site) -> anyhow::Result<()> {
    let output = try_it(site, GFS2_PAGE)?;
    ensure!(output.contains("alpha") && output.contains("successful"), "{output}");
    site.expect_fenced(&[Name::Alpha])?;
    recover(site)?;
    site.each(|guest| guest.expect("systemctl start /srv/shared; cat /srv/shared/greeting", "hello\nagain"))
}

pub fn volume(site: &Site) -> anyhow::Result<()> {
    let output = try_it(site, GLUSTER_PAGE)?;
    ensure!(output.starts_with("hello\nagain\n") && output.contains("/greeting"), "{output}");
    recover(site)?;
    site.each(|guest| guest.wait(r"printf 'hello\nagain\n' | cmp - /bricks/data/greeting").map(drop))
}

pub fn install_fence_agent(site: &Site) -> anyhow::Result<()> {
    let path = "/usr/sbin/fence_switch";
    let agent = power_switch::AGENT;
    site.all(&format!("cat > {path} << 'END'\n{agent}END\nchmod +x {path}"))
}

fn recover(site: &Site) -> anyhow::Result<()> {
    site.guest(Name::Alpha).power_on()?;
    site.wait_until_healthy()
}

/// Runs the blocks before the page's power cut.
fn set_up(site: &Site, page: &str) -> anyhow::Result<()> {
    for block in blocks(page)?.iter().take_while(|block| block.victim.is_none()) {
        block.run(site)?;
    }
    site.all("sync -f /")
}

/// Runs the other blocks, and returns the output of the last.
fn try_it(site: &Site, page: &str) -> anyhow::Result<String> {
    let blocks = blocks(page)?;
    blocks
        .iter()
        .skip_while(|block| block.victim.is_none())
        .try_fold(String::new(), |_, block| block.run(site))
}

struct Block {
    /// None for the workstation.
    places: Vec<Name>,
    /// The guest that loses power first.
    victim: Option<Name>,
    script: String,
}

fn blocks(page: &str) -> anyhow::Result<Vec<Block>> {
    let page = CHOICES.iter().fold(page.to_owned(), |page, (printed, typed)| page.replace(printed, typed));
    page.split("\n```sh\n").skip(1).map(Block::parse).collect()
}

impl Block {
    fn parse(text: &str) -> anyhow::Result<Self> {
        let (script, _) = text.split_once("\n```").context("a block does not end")?;
        let heading = script.lines().next().and_then(|line| line.strip_prefix("# On "));
        let heading = heading.with_context(|| format!("a block does not say where it runs:\n{script}"))?;
        let (places, event) = heading.split_once(", after ").unzip();
        let places = places.unwrap_or(heading).trim_start_matches("your workstation").split([',', ' ']);
        Ok(Self {
            places: places
                .filter(|word| !matches!(*word, "" | "and"))
                .map(Name::parse)
                .collect::<Result<_, _>>()?,
            victim: event.map(|event| Name::parse(event.trim_end_matches(" has lost power"))).transpose()?,
            script: script.to_owned(),
        })
    }

    /// Runs on one guest after the other, as a reader would, and returns the last output.
    fn run(&self, site: &Site) -> anyhow::Result<String> {
        if let Some(victim) = self.victim {
            site.guest(victim).cut_power()?;
        }
        if self.places.is_empty() {
            return run_on_workstation(site, &self.script);
        }
        self.places.iter().try_fold(String::new(), |_, &name| site.guest(name).run(&self.script))
    }
}

/// root cannot log in, so `ssh root@NAME` stands for the administrator's login with sudo.
fn run_on_workstation(site: &Site, script: &str) -> anyhow::Result<String> {
    let mut bash = Command::new("bash");
    for guest in site.guests() {
        bash.env(guest.name().text(), guest.machine().file("ssh"));
    }
    let ssh = r#"ssh() { name=${1#root@}; command ssh -F /dev/null -S "${!name}" "$name" sudo "${@:2}"; }"#;
    let finished =
        subprocess::finish(bash.args(["-eo", "pipefail", "-c", &format!("{ssh}\n{script}")]), LIMIT)?;
    ensure!(finished.status == Some(0), "on the workstation:\n{script}\n{}", finished.stderr);
    Ok(finished.stdout)
}

#[cfg(test)]
mod tests {
    use super::{CHOICES, FAILOVER_PAGE, GFS2_PAGE, GLUSTER_PAGE, Name, blocks};

    #[test]
    fn each_quick_start_ends_with_a_power_cut_of_alpha() {
        for page in [FAILOVER_PAGE, GFS2_PAGE, GLUSTER_PAGE] {
            let victims: Vec<_> = blocks(page).unwrap().iter().map(|block| block.victim).collect();
            assert_eq!(victims.iter().flatten().collect::<Vec<_>>(), [&Name::Alpha]);
            assert_eq!(victims.last(), Some(&Some(Name::Alpha)));
        }
        assert!(CHOICES.iter().all(|(printed, _)| GFS2_PAGE.contains(printed)));
    }
}
