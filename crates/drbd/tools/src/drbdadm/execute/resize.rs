//! drbdadm's `resize` and `check-resize` commands.

use drbd_api::admin::Command;
use drbd_conf::effective;

use super::Executor;
use crate::drbdadm::setup_option::SetupOption;
use crate::drbdadm::step::{Step, VolumeRef};
use crate::meta_disk::last_known;
use crate::session::SessionError;

impl Executor<'_> {
    /// Resizes an attached volume, using the configured `size` unless the command line overrides it.
    pub(super) fn resize(
        &mut self,
        step: &Step<'_>,
        of: VolumeRef<'_>,
        setup: &[SetupOption],
    ) -> Result<u8, SessionError> {
        let mut settings = of.configured_size().to_vec();
        settings.extend(setup.iter().map(|option| option.setting.clone()));
        let params = effective::resize_params(&settings);
        let status = self.command(step, &Command::Resize { minor: of.minor(), params })?;
        if status == 0 {
            // Record the disk's size, so that the meta-data can be found if the disk later grows while
            // detached.
            last_known::record_attached(of.minor(), of.disk().as_ref(), of.placement());
        }
        Ok(status)
    }

    /// Resizes an attached volume. For a detached one, moves internal meta-data to the end of the grown disk.
    pub(super) fn check_resize(
        &mut self,
        step: &Step<'_>,
        of: VolumeRef<'_>,
        setup: &[SetupOption],
    ) -> Result<u8, SessionError> {
        if self.is_attached(of)? {
            return self.resize(step, of, setup);
        }
        self.meta(of, "check-resize", false)
    }
}
