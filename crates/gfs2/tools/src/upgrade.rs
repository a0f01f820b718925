//! `lockstep gfs2 upgrade`: replaces a mount's worker, unless that would fail its requests.

use std::path::Path;

use gfs2_fs::admin::Request;

use crate::error::CommandError;
use crate::mounted;

/// The first Linux with `FUSE_NOTIFY_RESEND`, on which the workers of releases 0.1.0 and 0.2.0 rely.
const RESEND_KERNEL: [u32; 2] = [6, 9];

pub fn execute(place: &Path) -> Result<(), CommandError> {
    if !can_resend(&rustix::system::uname().release().to_string_lossy())
        && let Err(CommandError::Control(_, why)) = mounted::call(place, &Request::CheckUpgrade)
    {
        let why = format!(
            "before Linux 6.9, a daemon of release 0.2.0 or earlier cannot pass its requests on, and this one did not answer as later ones do ({why}); unmount the file system and mount it again"
        );
        return Err(CommandError::Refused(place.into(), why));
    }
    mounted::call(place, &Request::Upgrade).map(drop)
}

fn can_resend(release: &str) -> bool {
    release.split(['.', '-']).map_while(|number| number.parse::<u32>().ok()).ge(RESEND_KERNEL)
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_linux_6_9_and_later_can_resend() {
        for (release, can) in [
            ("6.1.0-37-amd64", false),
            ("5.15.0", false),
            ("6.9", true),
            ("6.12.38+deb13", true),
            ("7.0-rc1", true),
        ] {
            assert_eq!(super::can_resend(release), can, "{release}");
        }
    }
}
