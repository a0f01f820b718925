//! The init process of a node. It mounts a writable overlay of the host's root, then runs the scripts that
//! the host requests over the serial line.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use anyhow::Context;
use fixtures::subprocess::{output, words};
use parking_lot::Mutex;
use rustix::process::WaitOptions;

/// The variable that holds the node's name. The kernel passes unknown parameters to init in its environment.
pub const GUEST_VARIABLE: &str = "lockstep_guest";

/// The mount point, inside a User Mode Linux node, of the directory shared with the host. Scripts arrive in
/// its subdirectory `in`, and their output goes to `out`.
pub const MAILBOX: &str = "/mailbox";

/// A shell script in the shared directory. If it is there at boot, it becomes process 1, and can start an init system.
pub const INIT_SCRIPT: &str = "init";

/// The kernel modules that every node loads.
const MODULES: &[&str] = &["drbd", "loop"];

/// Runs as the init process of a User Mode Linux node. Powers the node off on failure.
pub fn guest_main(name: &OsStr) -> ! {
    // SAFETY: no thread has been started; nothing else reads the environment.
    unsafe {
        std::env::set_var("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        std::env::set_var("LC_ALL", "C");
        std::env::set_var("HOME", "/root");
        // Child processes must not take themselves for init.
        std::env::remove_var(GUEST_VARIABLE);
    }
    if let Err(error) = run(&name.to_string_lossy()) {
        eprintln!("node: {error:#}");
    }
    let _ = Command::new("poweroff").arg("-f").status();
    std::process::exit(1)
}

fn run(name: &str) -> anyhow::Result<()> {
    output(&mut words("mount -t proc proc /proc"))?;
    let parameters = fs::read_to_string("/proc/cmdline").context("the kernel's parameters")?;
    let parameter = |key: &str| {
        let value = parameters.split_whitespace().find_map(|word| word.strip_prefix(key)?.strip_prefix('='));
        value.map(str::to_owned).with_context(|| format!("no parameter {key}"))
    };
    let modules = format!("{}/{}/kernel", parameter("lockstep_modules")?, kernel_release()?);
    // Only User Mode Linux mounts host directories by their path. Under QEMU, the initrd has loaded overlayfs.
    if let Ok(mailbox) = parameter("lockstep_mailbox") {
        output(&mut words(&format!("insmod {modules}/fs/overlayfs/overlay.ko")))?;
        enter_root(&format!("-t hostfs -o {mailbox}"))?;
    } else {
        enter_root("-t 9p -o trans=virtio,msize=512000")?;
    }
    output(&mut words(&format!("hostname {name}")))?;
    let address = parameter("lockstep_address")?;
    fs::write("/etc/hosts", format!("127.0.0.1 localhost\n{address} {name}\n"))?;
    // The kernel runs modprobe to load digests, and modprobe looks here.
    let release = kernel_release()?;
    fs::create_dir_all("/lib/modules")?;
    std::os::unix::fs::symlink(
        format!("{}/{release}", parameter("lockstep_modules")?),
        format!("/lib/modules/{release}"),
    )?;
    for module in MODULES {
        output(&mut words(&format!("modprobe {module}")))?;
    }
    if !Path::new("/proc/sys/net/ipv6").exists() {
        output(&mut words("modprobe ipv6"))?;
    }
    for line in
        ["ip link set lo up", &format!("ip addr add {address}/24 brd + dev vec0"), "ip link set vec0 up"]
    {
        output(&mut words(line))?;
    }
    for link in ["/dev/xvdb1", "/dev/xvdf1"] {
        // The tutorial's disk names. There is no udev to create them.
        std::os::unix::fs::symlink("ubda", link)?;
    }
    if !Path::new("/dev/drbd0").exists() {
        output(&mut words("mknod /dev/drbd0 b 147 0"))?;
    }
    output(&mut words("stty -F /dev/ttyS0 raw -echo"))?;
    let init_script = Path::new(MAILBOX).join(INIT_SCRIPT);
    // SAFETY: no other thread is running.
    match unsafe { libc::fork() } {
        -1 => Err(std::io::Error::last_os_error()).context("starting the server of scripts"),
        0 => serve(),
        _ if init_script.exists() => {
            Err(Command::new("sh").arg(init_script).exec()).context("the init script")
        }
        server => reap_until(server),
    }
}

/// Collects orphans until the process `server` ends. A resource agent would take a zombie for a running daemon.
fn reap_until(server: libc::pid_t) -> anyhow::Result<()> {
    while rustix::process::wait(WaitOptions::empty())?.is_none_or(|(pid, _)| pid.as_raw_pid() != server) {}
    Ok(())
}

fn kernel_release() -> anyhow::Result<String> {
    Ok(rustix::system::uname().release().to_str()?.to_owned())
}

/// Changes the User Mode Linux node's root to a writable overlay, made of a tmpfs on top of the host's
/// read-only root.
fn enter_root(mailbox_options: &str) -> anyhow::Result<()> {
    for line in [
        "mount -t sysfs sysfs /sys",
        "mount -t tmpfs -o mode=755 tmpfs /mnt",
        "mkdir /mnt/upper /mnt/work /mnt/root",
        "mount -t overlay -o lowerdir=/,upperdir=/mnt/upper,workdir=/mnt/work node /mnt/root",
        "mount -t proc proc /mnt/root/proc",
        "mount -t sysfs sysfs /mnt/root/sys",
        "mount -t devtmpfs devtmpfs /mnt/root/dev",
        "mkdir -p /mnt/root/mailbox /mnt/root/var/lib/drbd /mnt/root/etc/drbd.d",
        "mount -t tmpfs -o mode=755 tmpfs /mnt/root/run",
        "mount -t tmpfs -o mode=1777 tmpfs /mnt/root/tmp",
        "mount -t tmpfs -o mode=755 tmpfs /mnt/root/var/lib/drbd",
        "mkdir -p /mnt/root/run/lock /mnt/root/run/drbd",
        &format!("mount {mailbox_options} mailbox /mnt/root{MAILBOX}"),
    ] {
        output(&mut words(line))?;
    }
    std::os::unix::fs::chroot("/mnt/root").context("entering the root")?;
    std::env::set_current_dir("/root").context("entering the root's home")?;
    Ok(())
}

/// The main loop of a User Mode Linux node. For each line `ID` on the serial line, runs the script `in/ID`
/// and replies `ID STATUS` once its output is in the directory shared with the host.
fn serve() -> anyhow::Result<()> {
    let line = OpenOptions::new().read(true).write(true).open("/dev/ttyS0").context("the serial line")?;
    let answers = Arc::new(Mutex::new(line.try_clone()?));
    answer(&answers, "ready")?;
    for id in BufReader::new(line).lines() {
        let id = id.context("reading the serial line")?;
        if id.is_empty() {
            continue;
        }
        let answers = Arc::clone(&answers);
        // One thread per script. None needs joining, because they end with the node.
        std::thread::spawn(move || {
            let status = script(&id).unwrap_or_else(|error| {
                eprintln!("node: {error:#}");
                127
            });
            answer(&answers, &format!("{id} {status}"))
        });
    }
    Ok(())
}

fn answer(line: &Mutex<File>, text: &str) -> anyhow::Result<()> {
    let mut line = line.lock();
    line.write_all(format!("{text}\n").as_bytes()).context("writing to the serial line")
}

fn script(id: &str) -> anyhow::Result<i32> {
    let out = File::create(format!("{MAILBOX}/out/{id}.out"))?;
    let err = File::create(format!("{MAILBOX}/out/{id}.err"))?;
    let status = Command::new("setsid")
        .args(["--wait", "sh", &format!("{MAILBOX}/in/{id}")])
        .stdin(Stdio::null())
        .stdout(out)
        .stderr(err)
        .status()?;
    Ok(status.code().unwrap_or(128))
}
