//! The commands `nova boot`, `delete`, `reboot` and `start`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use uuid::Uuid;

use crate::catalog;
use crate::error::{Context, Error, Result};
use crate::fault::server::{Crash, crash};
use crate::incarnation::{Incarnation, Status};
use crate::init::Shutdown;
use crate::interfaces::{self, NicOptions};
use crate::layout::{self, Lab};
use crate::power;
use crate::state::{Init, InjectedFile, Records, Server};
use crate::supervisor;
use crate::systemd;

/// How long each half of a clean reboot (the shutdown and the boot) may take, including stopping programs and
/// writing back file systems.
const REBOOT_TIMEOUT: Duration = Duration::from_secs(60);

/// The longest server name: the limit of a DNS label, one below Linux's `__NEW_UTS_LEN`.
const NAME_CHARS_MAX: usize = 63;

/// The size limit of a file passed with `--file`.
const INJECTED_BYTES_MAX: u64 = 16 << 20;

/// The arguments of `nova boot`, not yet validated.
#[derive(Debug)]
pub struct BootRequest<'a> {
    /// The image's id or name.
    pub image: &'a str,
    /// The flavor's number or name.
    pub flavor: &'a str,
    pub init: Init,
    pub nics: NicOptions<'a>,
    /// Disables the flavor's bandwidth limit on the public interface.
    pub no_limits: bool,
    /// The `nova boot --file DST=SRC` arguments. Each copies the host's file SRC to the path DST in the new
    /// server.
    pub files: &'a [String],
    /// The name of the new server, which is also its host name.
    pub name: &'a str,
}

/// Creates a server and boots it. If the boot fails, the server is deleted again.
pub fn boot(lab: &Lab, request: &BootRequest<'_>) -> Result<Server> {
    let image = catalog::image(request.image)?;
    let flavor = catalog::flavor(request.flavor)?;
    check_host_name(request.name)?;
    if request.init == Init::Systemd {
        systemd::available()?;
    }
    let files = request.files.iter().map(|file| read_injected_file(file)).collect::<Result<Vec<_>>>()?;
    let server = {
        let lock = lab.lock()?;
        let mut records = Records::load(lab)?;
        if let Some(same) = records.servers.iter().find(|server| server.name == request.name) {
            return Err(Error::refused(format!(
                "boot: server {} exists already, with id {}",
                same.name, same.id
            )));
        }
        let id = Uuid::new_v4();
        let image = image.id;
        let flavor = flavor.id;
        let name = request.name.to_owned();
        let nics = interfaces::plan(&mut records, request.name, &request.nics)?;
        let inject = lab.server_dir(id).join("inject");
        fs::create_dir_all(&inject).context(|| format!("create {}", inject.display()))?;
        for (index, (_, bytes)) in files.iter().enumerate() {
            fs::write(inject.join(index.to_string()), bytes).context(|| "save an injected file".into())?;
        }
        let inject = files.into_iter().map(|(file, _)| file).collect();
        let no_limits = request.no_limits;
        let init = request.init;
        let server = Server { id, name, image, flavor, init, nics, no_limits, inject };
        records.servers.push(server.clone());
        records.save(lab, &lock)?;
        server
    };
    if let Err(error) = bring_up(lab, &server) {
        let lock = lab.lock()?;
        let records = Records::load(lab)?;
        if Incarnation::status(Incarnation::load(lab, server.id)?.as_ref()) != Status::Shutoff {
            power::force_off(lab, &lock, &records, &server, Crash::PowerCut)?;
        }
        remove_stopped(lab, &lock, &server)?;
        return Err(error);
    }
    Ok(server)
}

/// Boots a server that is off, and waits until it is up.
fn bring_up(lab: &Lab, server: &Server) -> Result<()> {
    supervisor::start(lab, server)?;
    if server.init == Init::Systemd { systemd::wait_until_up(lab, server) } else { Ok(()) }
}

fn check_host_name(name: &str) -> Result<()> {
    let fits = (1..=NAME_CHARS_MAX).contains(&name.len())
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'.')
        && name.bytes().next().is_some_and(|b| b.is_ascii_alphanumeric());
    if fits {
        return Ok(());
    }
    Err(Error::refused(format!(
        "boot: {name:?} cannot be a host name; use up to {NAME_CHARS_MAX} letters, digits, - and ."
    )))
}

fn read_injected_file(file: &str) -> Result<(InjectedFile, Vec<u8>)> {
    let refused = |message: String| Err(Error::refused(format!("boot: --file {file}: {message}")));
    let Some((target, source)) = file.split_once('=') else {
        return refused("write it as PATH-IN-THE-SERVER=PATH-HERE".into());
    };
    if !target.starts_with('/') || target.ends_with('/') || target.split('/').any(|part| part == "..") {
        return refused(format!("{target:?} is not an absolute path of a file in the server"));
    }
    let read = || -> std::io::Result<(u64, u32, Vec<u8>)> {
        let metadata = fs::metadata(source)?;
        let bytes = if metadata.len() <= INJECTED_BYTES_MAX { fs::read(source)? } else { Vec::new() };
        Ok((metadata.len(), metadata.permissions().mode() & 0o7777, bytes))
    };
    match read() {
        Ok((size, ..)) if size > INJECTED_BYTES_MAX => {
            refused(format!("{source} has {size} bytes; the limit is {INJECTED_BYTES_MAX}"))
        }
        Ok((_, mode, bytes)) => Ok((InjectedFile { path: target.to_owned(), mode }, bytes)),
        Err(error) => refused(format!("{source}: {error}")),
    }
}

/// Deletes a stopped server's records and root file system, and detaches its volumes.
fn remove_stopped(lab: &Lab, lock: &crate::layout::LabLock, server: &Server) -> Result<()> {
    let mut records = Records::load(lab)?;
    power::clean_up(lab, server, &records)?;
    layout::remove_tree(&lab.server_dir(server.id))?;
    Incarnation::remove(lab, server.id, lock);
    for volume in &mut records.volumes {
        volume.attachment.take_if(|attachment| attachment.server == server.id);
    }
    records.faults.remove_for(server.id);
    records.servers.retain(|other| other.id != server.id);
    records.save(lab, lock)
}

/// Cuts a server's power if it is running, and deletes it. Its volumes are detached and kept.
pub fn delete(lab: &Lab, wanted: &str) -> Result<()> {
    let lock = lab.lock()?;
    let records = Records::load(lab)?;
    let server = records.server("delete", wanted)?.clone();
    if Incarnation::status(Incarnation::load(lab, server.id)?.as_ref()) != Status::Shutoff {
        power::force_off(lab, &lock, &records, &server, Crash::PowerCut)?;
    }
    remove_stopped(lab, &lock, &server)
}

/// Boots the test lab's server with the name or id `wanted`, which must be off. `verb` is the command's name,
/// for error messages.
pub fn start(lab: &Lab, verb: &str, wanted: &str) -> Result<()> {
    let server = Records::load(lab)?.server(verb, wanted)?.clone();
    match Incarnation::status(Incarnation::load(lab, server.id)?.as_ref()) {
        Status::Shutoff => bring_up(lab, &server),
        Status::Active => Err(Error::refused(format!("{verb}: server {} is already running", server.name))),
        Status::Reboot => Err(Error::refused(format!("{verb}: server {} is already booting", server.name))),
    }
}

/// Reboots a server cleanly, or with `hard` by a power cut. A server that is off is booted.
pub fn reboot(lab: &Lab, wanted: &str, hard: bool) -> Result<()> {
    let server = Records::load(lab)?.server("reboot", wanted)?.clone();
    let incarnation = Incarnation::load(lab, server.id)?;
    let (Some(incarnation), Status::Active | Status::Reboot) =
        (&incarnation, Incarnation::status(incarnation.as_ref()))
    else {
        return bring_up(lab, &server);
    };
    if hard {
        crash(lab, Crash::PowerCut, "reboot", wanted)?;
        return bring_up(lab, &server);
    }
    incarnation.init.signal(Shutdown::Reboot.signal());
    if !incarnation.init.wait_for_exit(REBOOT_TIMEOUT) {
        return Err(Error::refused(format!(
            "reboot: server {} did not shut down in time; try --hard",
            server.name
        )));
    }
    let deadline = Instant::now() + REBOOT_TIMEOUT;
    loop {
        match Incarnation::status(Incarnation::load(lab, server.id)?.as_ref()) {
            Status::Active if server.init == Init::Systemd => return systemd::wait_until_up(lab, &server),
            Status::Active => return Ok(()),
            // The supervisor was killed, so it will not boot the server again.
            Status::Shutoff => return bring_up(lab, &server),
            Status::Reboot if Instant::now() > deadline => {
                return Err(Error::refused(format!("reboot: server {} did not boot in time", server.name)));
            }
            Status::Reboot => std::thread::sleep(Duration::from_millis(5)),
        }
    }
}
