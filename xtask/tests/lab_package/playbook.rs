//! Runs the repository's playbook with one of its example inventories, against lab servers.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use fixtures::program;
use tempfile::TempDir;

use crate::site::{HERE, REPOSITORY, Site};

pub struct Playbook<'a> {
    site: &'a Site,
    directory: TempDir,
}

impl<'a> Playbook<'a> {
    pub fn new(site: &'a Site, example: &str) -> Self {
        let playbook = Self { site, directory: tempfile::tempdir().unwrap() };
        fs::copy(format!("{REPOSITORY}/ansible/{example}.inventory.yml"), playbook.path("hosts.yml"))
            .unwrap();
        playbook
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn set(&self, group: &str, variable: &str, value: &str) {
        let directory = self.path("group_vars").join(group);
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join(variable), format!("{variable}: {value}\n")).unwrap();
    }

    pub fn edit_inventory(&self, old: &str, new: &str) {
        let text = fs::read_to_string(self.path("hosts.yml")).unwrap();
        assert!(text.contains(old), "{text}");
        fs::write(self.path("hosts.yml"), text.replace(old, new)).unwrap();
    }

    pub fn use_tls(&self, nodes: &[&str]) {
        let directory = self.path("tls");
        assert!(
            Command::new(program())
                .args(["tls", "create"])
                .arg(&directory)
                .args(nodes)
                .status()
                .unwrap()
                .success()
        );
        self.set("all", "lockstep_tls_directory", directory.to_str().unwrap());
    }

    #[track_caller]
    fn play(&self, arguments: &[&str], status: i32) -> String {
        let output = Command::new("ansible-playbook")
            .args([&format!("{REPOSITORY}/ansible/site.yml"), "--user=root", "--inventory"])
            .arg(self.path("hosts.yml"))
            .args(arguments)
            .env("LOCKSTEP", program())
            .env("ANSIBLE_HOME", self.path("home"))
            .envs([
                ("LC_ALL", "C.UTF-8"),
                ("LOCKSTEP_LAB", self.site.lab().name()),
                ("ANSIBLE_SSH_EXECUTABLE", &format!("{HERE}/nova-ssh")),
                ("ANSIBLE_SSH_TRANSFER_METHOD", "piped"),
                ("ANSIBLE_TRANSPORT", "ssh"),
                ("ANSIBLE_PIPELINING", "true"),
                ("ANSIBLE_GATHERING", "explicit"),
                ("ANSIBLE_PYTHON_INTERPRETER", "/usr/bin/python3"),
                ("ANSIBLE_DISPLAY_SKIPPED_HOSTS", "false"),
                ("ANSIBLE_NOCOLOR", "true"),
            ])
            .stdin(Stdio::null())
            .output()
            .expect("ansible-core is installed");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        println!("{text}");
        assert_eq!(output.status.code(), Some(status));
        text
    }

    /// Runs the playbook, and returns the number of changes on each host.
    #[track_caller]
    pub fn run(&self) -> Vec<u32> {
        let text = self.play(&[], 0);
        text.split_whitespace().filter_map(|word| word.strip_prefix("changed=")?.parse().ok()).collect()
    }

    #[track_caller]
    pub fn refuses(&self, arguments: &[&str], reasons: &[&str]) {
        let text = self.play(arguments, 2);
        for reason in reasons {
            assert!(text.contains(reason), "no {reason:?}");
        }
    }
}
