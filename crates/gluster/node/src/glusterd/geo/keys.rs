//! The SSH keys with which a primary's servers log in to a secondary's, in the places where GlusterFS has them.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use gluster_api::geo::Session;

use super::DIRECTORY;

/// The public keys of all servers.
pub const COMMON_FILE: &str = "common_secret.pem.pub";

const FILE_BYTES_MAX: u64 = 1 << 20;

/// The only program that a key may run. Lockstep only forwards ports, but GlusterFS needs it after a hand-back.
const GSYNCD: [&str; 3] = [
    "/usr/libexec/glusterfs/gsyncd",
    "/usr/lib/x86_64-linux-gnu/glusterfs/gsyncd",
    "/usr/lib/aarch64-linux-gnu/glusterfs/gsyncd",
];

fn run(command: &mut Command, input: &str) -> anyhow::Result<String> {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| command.get_program().display().to_string())?;
    // A program that does not read has failed, and says why.
    let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
    let output = child.wait_with_output()?;
    let [stdout, stderr] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    ensure!(output.status.success(), "{}", (stderr + &stdout).trim());
    Ok(stdout)
}

/// Creates this server's key if it has none, and returns its line for `authorized_keys`.
pub fn own_key(working_directory: &Path) -> anyhow::Result<String> {
    let secret = working_directory.join(DIRECTORY).join("secret.pem");
    let public = secret.with_extension("pem.pub");
    if !public.exists() {
        fs::create_dir_all(working_directory.join(DIRECTORY))?;
        let _ = fs::remove_file(&secret);
        run(Command::new("ssh-keygen").args(["-q", "-t", "ecdsa", "-N", "", "-f"]).arg(&secret), "")?;
    }
    let program = GSYNCD.iter().find(|path| Path::new(path).exists()).unwrap_or(&GSYNCD[0]);
    Ok(format!("command=\"{program}\" {}\n", fs::read_to_string(public)?.trim()))
}

/// The path of a file of public keys, from its name relative to the working directory.
pub fn path(working_directory: &Path, file: &str) -> anyhow::Result<PathBuf> {
    let name = file.trim_start_matches('/').strip_prefix(DIRECTORY).and_then(|rest| rest.strip_prefix('/'));
    let name = name.filter(|name| !name.contains('/') && name.ends_with(".pub"));
    let name =
        name.with_context(|| format!("{file}: Lockstep copies and installs only {DIRECTORY}/NAME.pub"))?;
    Ok(working_directory.join(DIRECTORY).join(name))
}

pub fn read(path: &Path) -> anyhow::Result<String> {
    let mut text = String::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX).read_to_string(&mut text))
        .with_context(|| path.display().to_string())?;
    Ok(text)
}

/// Adds those of `keys` that are missing to the user's `authorized_keys`.
pub fn authorize(user: &str, keys: &str) -> anyhow::Result<()> {
    const SCRIPT: &str = r#"set -e; umask 077; mkdir -p .ssh; file=.ssh/authorized_keys; touch $file
        [ -z "$(tail -c 1 $file)" ] || echo >>$file
        while read -r line; do grep -qxF -- "$line" $file || printf '%s\n' "$line" >>$file; done
        restorecon -R .ssh 2>/dev/null || true"#;
    let entry = run(Command::new("getent").args(["passwd", "--", user]), "")
        .with_context(|| format!("there is no user {user}"))?;
    let [_, _, uid, gid, _, home, ..] = entry.split(':').collect::<Vec<_>>()[..] else {
        anyhow::bail!("getent has printed {entry:?}")
    };
    // The user could have put a symbolic link there, which root must not follow.
    run(Command::new("sh").args(["-c", SCRIPT]).uid(uid.parse()?).gid(gid.parse()?).current_dir(home), keys)
        .map(drop)
}

/// Installs the pool's keys on all servers of the secondary, and makes its volume read-only. Logs in with root's own key.
pub fn push(working_directory: &Path, session: &Session) -> anyhow::Result<()> {
    let (secondary, common) = (&session.secondary, working_directory.join(DIRECTORY).join(COMMON_FILE));
    ensure!(
        common.exists(),
        "{} required for push-pem is not present. Please run \"gluster system:: execute gsec_create\"",
        common.display()
    );
    let name = format!("{}_{}_{COMMON_FILE}", session.primary, secondary.volume);
    let (volume, file) = (&secondary.volume, format!("{DIRECTORY}/{name}"));
    let script = if secondary.user == "root" {
        format!(
            "set -e; PATH=$PATH:/usr/sbin:/usr/local/sbin; gluster volume info {volume} >/dev/null; cd \"$(gluster system:: getwd)\"
             mkdir -p {DIRECTORY}; cat >{file}; gluster system:: copy file /{file}; gluster system:: execute add_secret_pub root {file}"
        )
    } else {
        format!("cat >{name}")
    };
    log_in(session, &script, &read(&common)?)
}

pub fn make_read_only(session: &Session) -> anyhow::Result<()> {
    let script = format!(
        "PATH=$PATH:/usr/sbin:/usr/local/sbin; gluster volume set {} features.read-only on",
        session.secondary.volume
    );
    if session.secondary.user == "root" { log_in(session, &script, "") } else { Ok(()) }
}

fn log_in(session: &Session, script: &str, input: &str) -> anyhow::Result<()> {
    let (user, host) = (&session.secondary.user, &session.secondary.host);
    ssh(session, "true", "")
        .with_context(|| format!("push-pem needs a passwordless SSH login from root to {user}@{host}"))?;
    ssh(session, script, input).with_context(|| format!("Unable to prepare the secondary on {host}"))
}

fn ssh(session: &Session, script: &str, input: &str) -> anyhow::Result<()> {
    let (user, host) = (&session.secondary.user, &session.secondary.host);
    let mut ssh = Command::new("timeout");
    ssh.args([
        "50",
        "ssh",
        "-oBatchMode=yes",
        "-oStrictHostKeyChecking=accept-new",
        "-oConnectTimeout=10",
        "-oLogLevel=ERROR",
    ]);
    ssh.args(["-p", session.setting("ssh-port"), "-l", user, "--", host, script]);
    run(&mut ssh, input).map(drop)
}
