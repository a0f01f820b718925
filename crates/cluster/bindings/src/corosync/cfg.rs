//! libcfg: the nodes' addresses, and the shutdown of Corosync on this node or another.

use std::cell::Cell;
use std::ffi::{c_char, c_int, c_uint, c_void};
use std::net::IpAddr;
use std::os::fd::BorrowedFd;

use super::connection::Connection;
use super::{CorosyncError, checked};
use crate::shared_library::{find, open};

/// The most links that Corosync has (`CFG_MAX_LINKS`).
const LINKS_MAX: usize = 8;

/// `corosync_cfg_node_address_t`, whose address is a `sockaddr_in` or a `sockaddr_in6`.
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct NodeAddress {
    len: c_int,
    address: [u8; size_of::<libc::sockaddr_in6>()],
}

impl NodeAddress {
    fn ip(&self) -> Option<IpAddr> {
        match c_int::from(libc::sa_family_t::from_ne_bytes(*self.address.first_chunk()?)) {
            libc::AF_INET => Some(IpAddr::from(*self.address[4..].first_chunk::<4>()?)),
            libc::AF_INET6 => Some(IpAddr::from(*self.address[8..].first_chunk::<16>()?)),
            _ => None,
        }
    }
}

/// The only member of `corosync_cfg_callbacks_t`.
type OnShutdown = extern "C" fn(u64, c_int);

thread_local! {
    static IS_SHUTDOWN_REQUESTED: Cell<bool> = const { Cell::new(false) };
}

extern "C" fn on_shutdown(_: u64, _: c_int) {
    IS_SHUTDOWN_REQUESTED.set(true);
}

/// The functions of libcfg, without the prefix `corosync_cfg_`.
struct Functions {
    initialize: unsafe extern "C" fn(*mut u64, *const OnShutdown) -> c_int,
    replyto_shutdown: unsafe extern "C" fn(u64, c_int) -> c_int,
    kill_node: unsafe extern "C" fn(u64, c_uint, *const c_char) -> c_int,
    get_node_addrs: unsafe extern "C" fn(u64, c_uint, usize, *mut c_int, *mut NodeAddress) -> c_int,
}

/// A connection to Corosync's configuration service.
pub struct Cfg {
    functions: Functions,
    connection: Connection,
}

impl Cfg {
    pub fn connect() -> Result<Self, CorosyncError> {
        let library: *mut c_void = open(c"libcfg.so.7")?;
        // SAFETY: the types match corosync/cfg.h for this soname.
        let functions = unsafe {
            Functions {
                initialize: find(library, c"corosync_cfg_initialize")?,
                replyto_shutdown: find(library, c"corosync_cfg_replyto_shutdown")?,
                kill_node: find(library, c"corosync_cfg_kill_node")?,
                get_node_addrs: find(library, c"corosync_cfg_get_node_addrs")?,
            }
        };
        let callback: OnShutdown = on_shutdown;
        // SAFETY: the pointers have the expected types and outlive the call. The library copies the callback.
        let connection: Connection = unsafe {
            Connection::open(library, "corosync_cfg", |handle| (functions.initialize)(handle, &callback))?
        };
        // SAFETY: the handle is valid, and the type matches corosync/cfg.h. Corosync before 3.1.3 lacks the
        // function, and shuts down without asking clients.
        unsafe {
            if let Ok(trackstart) =
                find::<unsafe extern "C" fn(u64, u8) -> c_int>(library, c"corosync_cfg_trackstart")
            {
                checked("shutdown requests", trackstart(connection.handle(), 0))?;
            }
        }
        Ok(Self { functions, connection })
    }

    pub fn socket(&self) -> BorrowedFd<'_> {
        self.connection.socket()
    }

    /// Answers a request to shut Corosync down, if one has arrived. Returns whether one had.
    pub fn answer_shutdown_request(&self, agrees: bool) -> Result<bool, CorosyncError> {
        let is_requested = self.connection.dispatch(|| IS_SHUTDOWN_REQUESTED.take())?;
        if is_requested {
            // SAFETY: the handle is valid. If Corosync misses the answer, it does not shut down.
            unsafe { (self.functions.replyto_shutdown)(self.connection.handle(), agrees.into()) };
        }
        Ok(is_requested)
    }

    /// Makes Corosync exit on `node`.
    pub fn kill(&self, node: u32) -> Result<(), CorosyncError> {
        // SAFETY: the handle is valid, and the reason is a C string.
        checked("killing a node", unsafe {
            (self.functions.kill_node)(self.connection.handle(), node, c"dlm_controld".as_ptr())
        })
    }

    /// The addresses of a member of the cluster, in the order of the links.
    pub fn addresses(&self, node: u32) -> Result<Vec<IpAddr>, CorosyncError> {
        let (mut count, mut all): (c_int, [NodeAddress; LINKS_MAX]) = Default::default();
        // SAFETY: the library writes the count, and at most `LINKS_MAX` addresses.
        let code = unsafe {
            (self.functions.get_node_addrs)(
                self.connection.handle(),
                node,
                LINKS_MAX,
                &mut count,
                all.as_mut_ptr(),
            )
        };
        checked("a node's addresses", code)?;
        Ok(all.iter().take(usize::try_from(count).unwrap_or(0)).filter_map(NodeAddress::ip).collect())
    }
}
