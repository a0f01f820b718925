//! The steps that work directly on the meta-data of a detached volume.

use std::path::Path;

use drbd_conf::effective;
use drbd_conf::model::Setting;
use drbd_format::meta::Placement;
use drbd_format::names::DiskState;

use super::Executor;
use crate::drbdadm::EXIT_CONFIGURATION;
use crate::drbdadm::setup_option::SetupOption;
use crate::drbdadm::step::{Step, VolumeRef};
use crate::meta_disk::{self, EXIT_DEVICE, MetaDisk, NewMetaData, generations};
use crate::session::SessionError;

impl Executor<'_> {
    pub(super) fn create_md(
        &mut self,
        of: VolumeRef<'_>,
        setup: &[SetupOption],
        force: bool,
    ) -> Result<u8, SessionError> {
        let settings: Vec<Setting> = setup.iter().map(|option| option.setting.clone()).collect();
        let (al, peer_max_bio_bytes) = effective::new_meta_data(&settings);
        let new = NewMetaData { force, era2013: crate::is_era_2013(), al, peer_max_bio_bytes };
        self.on_disk(of, MetaDisk::open, |disk| new.create(disk))
    }

    pub(super) fn set_gi(&mut self, of: VolumeRef<'_>, text: &str, force: bool) -> Result<u8, SessionError> {
        if text.is_empty() {
            eprintln!("Required Argument missing");
            return Ok(EXIT_CONFIGURATION);
        }
        self.on_disk(of, MetaDisk::open, |disk| generations::set_gi(disk, text, force))
    }

    /// Runs a drbdmeta command directly on the volume's meta-data device.
    pub(super) fn meta(&mut self, of: VolumeRef<'_>, verb: &str, force: bool) -> Result<u8, SessionError> {
        let node = self.node;
        let is_query = matches!(verb, "dstate" | "show-gi" | "get-gi");
        let open = if is_query { MetaDisk::open_to_read } else { MetaDisk::open };
        self.on_disk(of, open, |disk| match verb {
            "apply-al" => meta_disk::apply_al(disk),
            "dstate" => meta_disk::dstate(disk),
            "show-gi" => generations::show_gi(disk),
            "get-gi" => generations::get_gi(disk),
            "wipe-md" => generations::wipe_md(disk, force),
            "invalidate" => generations::invalidate_unless_only_copy(disk),
            "outdate" => generations::outdate(disk),
            "check-resize" => meta_disk::check_resize(disk, force),
            _ => {
                let line = Step::Meta(of, "dump-md", force).line(node);
                let mut out = std::io::BufWriter::new(std::io::stdout().lock());
                meta_disk::dump_md(&mut out, disk, node, &line, force)
            }
        })
    }

    /// Returns the exit status with which `invalidate` would refuse a detached volume, or 0.
    pub(super) fn check_invalidation(&mut self, of: VolumeRef<'_>) -> Result<u8, SessionError> {
        self.on_disk(of, MetaDisk::open, generations::ensure_other_copy)
    }

    pub(super) fn is_attached(&mut self, of: VolumeRef<'_>) -> Result<bool, SessionError> {
        Ok(self.status_of(of)?.is_some_and(|(_, device)| device.disk != DiskState::Diskless))
    }

    /// Opens a volume's meta-data device and runs `act` on it. Refuses if the volume is attached.
    fn on_disk(
        &mut self,
        of: VolumeRef<'_>,
        open: fn(&Path, Placement, Option<&Path>) -> Result<MetaDisk, meta_disk::Failed>,
        act: impl FnOnce(&MetaDisk) -> Result<(), meta_disk::Failed>,
    ) -> Result<u8, SessionError> {
        if self.is_attached(of)? {
            eprintln!("Device '{}' is configured!", of.minor());
            return Ok(EXIT_DEVICE);
        }
        let data = of.separate_data();
        let opened = open(Path::new(of.meta_disk()), of.placement(), data.as_deref());
        let opened = opened.map(|disk| disk.with_minor(Some(of.minor())));
        Ok(opened.and_then(|disk| act(&disk)).map_or_else(|failed| failed.status, |()| 0))
    }
}
