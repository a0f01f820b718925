//! The two locks through which the kernel's GFS2 coordinates mounts and journal recovery.
//!
//! The value block of the *control lock* lists the journals that need recovery. Every node that keeps it up to
//! date holds the *mounted lock* in PR, so a node that gets that lock in EX is the first to mount.

use std::time::Duration;

use cluster_api::dlm::{ClientRequest, Flags, Mode};
use gfs2_format::lvb::ControlLvb;
use rustix::io::Errno;

use super::locks::{NewLock, expect_granted};
use super::{Completion, EMPTY_LVB, LockDlm};
use crate::glock::name::LockName;
use crate::mount::error::OpenError;

/// The interval at which a node rereads the control lock while other nodes have work to do.
pub(crate) const CONTROL_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A node's place among the nodes that mount a file system.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Mounter {
    /// No other node has it mounted, and none can mount until `end_first_mount`. Any journal may be dirty.
    First,
    /// Other nodes have it mounted, and have recovered all journals.
    Later,
}

impl LockDlm {
    /// Blocks until this node may mount (`control_mount`).
    pub(crate) fn begin_mount(&self, is_spectator: bool) -> Result<Mounter, OpenError> {
        if self.journal_id() >= ControlLvb::JOURNALS_MAX {
            return Err(OpenError::NoJournal { jid: self.journal_id(), last: ControlLvb::JOURNALS_MAX - 1 });
        }
        for (name, flags) in [(LockName::CONTROL, Flags::VALBLK), (LockName::MOUNTED, Flags::default())] {
            let new = NewLock { wants_bast: false, ..self.register(name, Mode::Nl, flags) };
            expect_granted(self.call(new.lock, &new.request(Flags::EXPEDITE))?.result)?;
        }
        loop {
            let generation = self.next_recovery()?.generation();
            let lvb = self.lock_control()?;
            if lvb.generation() == ControlLvb::DISABLED {
                return Err(OpenError::MountsDisabled);
            }
            let may_mount = lvb.is_recovered_at(generation);
            if may_mount {
                // The last mounted node may leave with a dirty journal for as long as this one does not count as
                // mounted. Only a test after that point shows reliably whether this node is alone.
                self.convert(LockName::MOUNTED, Mode::Pr, None)?;
            }
            if self.try_mode(LockName::MOUNTED, Mode::Ex, Flags::default())? {
                return Ok(Mounter::First);
            }
            if may_mount && is_spectator {
                self.announce_mounted(is_spectator)?;
            }
            self.unlock_control(lvb)?;
            if may_mount {
                return Ok(Mounter::Later);
            }
            threads::sleep(CONTROL_POLL_INTERVAL);
        }
    }

    /// Lets other nodes mount, after the first mounter has replayed all journals (`control_first_done`).
    pub(crate) fn end_first_mount(&self, is_spectator: bool) -> Result<(), Errno> {
        let mut lvb = ControlLvb::default();
        // A member that departed meanwhile had not mounted, and needs no recovery.
        lvb.set_generation(self.next_recovery()?.generation());
        self.announce_mounted(is_spectator)?;
        self.unlock_control(lvb)
    }

    /// Applies `change` to the control lock's value block, and returns the result.
    pub(crate) fn update_control(&self, change: impl FnOnce(&mut ControlLvb)) -> Result<ControlLvb, Errno> {
        let mut lvb = self.lock_control()?;
        change(&mut lvb);
        self.unlock_control(lvb).map(|()| lvb)
    }

    /// Has this node fenced if the mount ends with a dirty journal. Kernel nodes would not replay it otherwise.
    pub(crate) fn require_fencing(&self) -> Result<(), Errno> {
        if self.has_kernel_peers { self.connection.send(&ClientRequest::RequireFencing) } else { Ok(()) }
    }

    /// Makes all other nodes replay the journals that they can lock, through a blocking callback on the live lock.
    /// This node no longer counts as mounted.
    pub(crate) fn request_replay(&self) -> Result<(), Errno> {
        self.convert(LockName::MOUNTED, Mode::Nl, None)?;
        // A grant would make a mounting node take this one for a `lock_nolock` mount.
        if !self.is_last_mounted()? && self.try_mode(LockName::LIVE, Mode::Ex, Flags::NO_QUEUE_BAST)? {
            self.unlock(LockName::LIVE)?;
        }
        Ok(())
    }

    /// Returns whether no other node has the file system mounted. The next to mount then replays all journals.
    pub(crate) fn is_last_mounted(&self) -> Result<bool, Errno> {
        self.try_mode(LockName::MOUNTED, Mode::Ex, Flags::default())
    }

    /// A spectator cannot replay journals, so the next node must not take it for a mounted one.
    fn announce_mounted(&self, is_spectator: bool) -> Result<(), Errno> {
        self.convert(LockName::MOUNTED, if is_spectator { Mode::Nl } else { Mode::Pr }, None).map(drop)
    }

    /// The DLM marks the value block as invalid whenever its master departs, but restores the newest copy that
    /// a survivor has. Like the kernel, use it regardless: every node reads it before it forgets a departure.
    fn lock_control(&self) -> Result<ControlLvb, Errno> {
        let known = self.state.lock().control_lvb;
        self.convert(LockName::CONTROL, Mode::Ex, Some(known))
    }

    fn unlock_control(&self, lvb: ControlLvb) -> Result<(), Errno> {
        self.state.lock().control_lvb = lvb;
        self.convert(LockName::CONTROL, Mode::Nl, Some(lvb)).map(drop)
    }

    /// With `lvb`, a promotion reads the value block and a demotion writes it.
    fn convert(&self, name: LockName, mode: Mode, lvb: Option<ControlLvb>) -> Result<ControlLvb, Errno> {
        let lock = self.lock_id(name).ok_or(Errno::INVAL)?;
        let flags = if lvb.is_some() { Flags::VALBLK } else { Flags::default() };
        let request = ClientRequest::Convert {
            lock,
            mode,
            flags,
            lvb: lvb.map_or(EMPTY_LVB, |lvb| zerocopy::transmute!(lvb)),
        };
        let Completion { result, lvb } = self.call(lock, &request)?;
        expect_granted(result).map(|()| zerocopy::transmute!(lvb))
    }
}
