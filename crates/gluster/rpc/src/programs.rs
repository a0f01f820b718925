//! The table of RPC programs that a server offers.

use gluster_format::handshake::{DumpReply, Program};
use gluster_format::rpc::AcceptError;
use gluster_format::xdr::Xdr;

/// The RPC programs of a server, each as its name, number and version.
pub struct ProgramTable(pub &'static [(&'static str, (u32, u32))]);

impl ProgramTable {
    /// Encodes the reply to GF-DUMP's DUMP call, which lists these programs.
    pub fn dump(&self) -> Vec<u8> {
        let programs = self.0.iter().map(|&(name, (number, version))| Program {
            name: name.as_bytes().into(),
            number: u64::from(number),
            version: u64::from(version),
        });
        let mut bytes = Vec::with_capacity(256);
        DumpReply { programs: programs.collect(), ..DumpReply::default() }.write(&mut bytes);
        bytes
    }

    /// The RPC error for a call that no handler matched: unknown program, wrong version or unknown procedure.
    pub fn rejection(&self, program: u32, version: u32) -> AcceptError {
        match self.0.iter().find(|(_, (number, _))| *number == program) {
            Some(&(_, (_, own))) if own != version => AcceptError::Version(own, own),
            Some(_) => AcceptError::Procedure,
            None => AcceptError::Program,
        }
    }
}
