//! DRBD's result codes: `enum drbd_state_rv` (`SS_*`, up to 2) and `enum drbd_ret_code` (`ERR_*`, above 100).

/// Both nodes would be Primary without `allow-two-primaries`.
pub const TWO_PRIMARIES: i32 = -1;
/// The requested state needs access to UpToDate data.
pub const NO_UP_TO_DATE_DISK: i32 = -2;
/// A resync needs a local disk.
pub const NO_LOCAL_DISK: i32 = -4;
/// A resync needs a disk on the peer.
pub const NO_REMOTE_DISK: i32 = -5;
/// A connected disk cannot be Outdated.
pub const CONNECTED_OUTDATES: i32 = -6;
/// The fencing policy forbids being Primary while the peer is not outdated.
pub const PRIMARY_NOP: i32 = -7;
/// A resync or an online verify is already running.
pub const RESYNC_RUNNING: i32 = -8;
/// The device is already StandAlone.
pub const ALREADY_STANDALONE: i32 = -9;
/// The peer refused the state change.
pub const CW_FAILED_BY_PEER: i32 = -10;
/// The operation needs a disk, and the device is Diskless.
pub const IS_DISKLESS: i32 = -11;
/// The device is open and cannot be demoted.
pub const DEVICE_IN_USE: i32 = -12;
/// The resource has no network configuration.
pub const NO_NET_CONFIG: i32 = -13;
/// Online verify needs `verify-alg`.
pub const NO_VERIFY_ALG: i32 = -14;
/// A resync or an online verify needs a connection.
pub const NEED_CONNECTION: i32 = -15;
/// A disk state below Outdated cannot be changed to Outdated.
pub const LOWER_THAN_OUTDATED: i32 = -16;
/// The peer's protocol version does not support the operation.
pub const NOT_SUPPORTED: i32 = -17;
/// The state is transient; retry after the next state change.
pub const IN_TRANSIENT_STATE: i32 = -18;
/// Another state change is in progress.
pub const CONCURRENT_STATE_CHANGE: i32 = -19;
/// Another volume is Primary on the peer, and `allow-two-primaries` is not set.
pub const OTHER_VOLUME_PEER_PRIMARY: i32 = -20;
/// The state change succeeded (`SS_SUCCESS`).
pub const SUCCESS: i32 = 1;
/// The device already has the requested state (`SS_NOTHING_TO_DO`).
pub const NOTHING_TO_DO: i32 = 2;
/// The resource already has a network configuration.
pub const NET_CONFIGURED: i32 = 125;
/// The device already has a disk attached.
pub const DISK_CONFIGURED: i32 = 124;
/// The backing device is smaller than the device size.
pub const DISK_TOO_SMALL: i32 = 111;
/// `ERR_DISCARD_IMPOSSIBLE`: a Primary cannot discard its data.
pub const DISCARD_IMPOSSIBLE: i32 = 123;
/// `ERR_MINOR_INVALID`: the device does not exist.
pub const MINOR_INVALID: i32 = 127;
/// An I/O error occurred on the metadata device.
pub const IO_MD_DISK: i32 = 118;
/// `ERR_STATE_NOT_ALLOWED`: the resulting state would be invalid.
pub const STATE_NOT_ALLOWED: i32 = 128;
/// The metadata device is too small.
pub const MD_DISK_TOO_SMALL: i32 = 112;
/// A resize is not allowed during a resync.
pub const RESIZE_RESYNC: i32 = 130;
/// A resize needs one Primary node.
pub const NO_PRIMARY: i32 = 131;
/// `--assume-clean` needs protocol version 93.
pub const NEED_APV_93: i32 = 153;
/// Changing the activity log's layout needs a connection, or `--assume-peer-has-space`.
pub const MD_LAYOUT_CONNECTED: i32 = 166;
/// The requested activity log is too large.
pub const MD_LAYOUT_TOO_BIG: i32 = 167;
/// The requested activity log is too small.
pub const MD_LAYOUT_TOO_SMALL: i32 = 168;
/// The requested metadata layout does not fit on the device.
pub const MD_LAYOUT_NO_FIT: i32 = 169;
/// The operation would shrink the device without an explicit size.
pub const IMPLICIT_SHRINK: i32 = 170;
/// `resync-after` names an invalid minor.
pub const RESYNC_AFTER: i32 = 132;
/// `resync-after` would form a dependency cycle.
pub const RESYNC_AFTER_CYCLE: i32 = 133;
/// The resync is already paused.
pub const PAUSE_IS_SET: i32 = 134;
/// The resync is not paused.
pub const PAUSE_IS_CLEAR: i32 = 135;
/// The command needs an attached disk.
pub const NO_DISK: i32 = 138;
/// The command is allowed only while StandAlone.
pub const CONNECTED: i32 = 151;
/// An `on-congestion` policy other than `block` needs protocol A.
pub const CONG_NOT_PROTO_A: i32 = 155;
/// The resync is paused by a `resync-after` dependency, not by `pause-sync`.
pub const PIC_AFTER_DEP: i32 = 156;
/// The resync is paused by the peer, not by this node.
pub const PIC_PEER_DEP: i32 = 157;
/// The disk's data is not the generation that this Primary has exposed.
pub const DATA_NOT_CURRENT: i32 = 150;
/// `data-integrity-alg` names an unknown digest.
pub const INTEGRITY_ALG: i32 = 141;
/// `csums-alg` names an unknown digest.
pub const CSUMS_ALG: i32 = 144;
/// `verify-alg` names an unknown digest.
pub const VERIFY_ALG: i32 = 146;
/// `csums-alg` cannot change during a resync.
pub const CSUMS_RESYNC_RUNNING: i32 = 148;
/// `verify-alg` cannot change during an online verify.
pub const VERIFY_RUNNING: i32 = 149;
/// Changing this option while connected needs protocol version 100.
pub const NEED_APV_100: i32 = 163;
/// `cram-hmac-alg` names an unknown digest.
pub const AUTH_ALG: i32 = 120;
/// `fencing resource-and-stonith` is not allowed with protocol A (`ERR_STONITH_AND_PROT_A`).
pub const STONITH_AND_PROTOCOL_A: i32 = 154;
/// `allow-two-primaries` needs protocol C.
pub const NOT_PROTO_C: i32 = 139;
