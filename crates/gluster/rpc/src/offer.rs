//! What a server offers, and what it says to a call of something else.

use gluster_format::handshake::{DumpReply, Program};
use gluster_format::rpc::Unserved;
use gluster_format::xdr::Xdr;

/// Names of programs, with their numbers and versions.
pub struct Offer(pub &'static [(&'static str, (u32, u32))]);

impl Offer {
    /// The results of GF-DUMP's DUMP.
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

    /// Why a call that no procedure here takes is not carried out.
    pub fn unserved(&self, program: u32, version: u32) -> Unserved {
        match self.0.iter().find(|(_, (number, _))| *number == program) {
            Some(&(_, (_, own))) if own != version => Unserved::Version(own, own),
            Some(_) => Unserved::Procedure,
            None => Unserved::Program,
        }
    }
}
