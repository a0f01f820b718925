//! Decodes the body of a request.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use zerocopy::{FromBytes, Immutable, KnownLayout};

use super::{Extensions, Malformed, Offer, Operation, Unique};
use crate::abi::{
    BatchForgetIn, ForgetIn, ForgetOne, InitFlags, InitInBase, InterruptIn, IoctlIn, LinkIn, Rename2In,
    RenameIn, SetxattrInBase, SetxattrInMore, WriteIn, opcode,
};

/// A cursor that reads structures and names from a request's body.
pub(super) struct Arguments<'a> {
    pub opcode: u32,
    rest: &'a [u8],
}

impl<'a> Arguments<'a> {
    /// Creates a cursor over a complete request as read from /dev/fuse.
    pub fn whole(bytes: &'a [u8]) -> Self {
        Self { opcode: 0, rest: bytes }
    }

    pub fn structure<T: FromBytes + Immutable + KnownLayout>(&mut self) -> Result<&'a T, Malformed> {
        let short = Malformed::Short { opcode: self.opcode, have: self.rest.len(), need: size_of::<T>() };
        let (value, rest) = T::ref_from_prefix(self.rest).map_err(|_| short)?;
        self.rest = rest;
        Ok(value)
    }

    fn name(&mut self) -> Result<&'a OsStr, Malformed> {
        let malformed = Malformed::Name { opcode: self.opcode };
        let end = self.rest.iter().position(|&b| b == 0).filter(|&end| end > 0).ok_or(malformed)?;
        let (name, rest) = self.rest.split_at(end);
        self.rest = &rest[1..];
        Ok(OsStr::from_bytes(name))
    }

    /// Consumes the rest of the body, which must be exactly `size` bytes.
    fn bytes(&mut self, size: u32) -> Result<&'a [u8], Malformed> {
        if self.rest.len() == size as usize {
            return Ok(std::mem::take(&mut self.rest));
        }
        Err(Malformed::Short { opcode: self.opcode, have: self.rest.len(), need: size as usize })
    }

    /// Splits the extensions off the end of the body. `units` is their length in units of 8 bytes.
    pub fn extensions(&mut self, units: u16, flags: InitFlags) -> Result<Extensions<'a>, Malformed> {
        let len = usize::from(units) * 8;
        let short = Malformed::Short { opcode: self.opcode, have: self.rest.len(), need: len };
        let body = self.rest.len().checked_sub(len).ok_or(short)?;
        let (rest, extensions) = self.rest.split_at(body);
        self.rest = rest;
        Extensions::parse(extensions, flags).ok_or(Malformed::Extension { opcode: self.opcode })
    }

    fn forgets(&mut self) -> Result<&'a [ForgetOne], Malformed> {
        let count = self.structure::<BatchForgetIn>()?.count as usize;
        let short = Malformed::Short {
            opcode: self.opcode,
            have: self.rest.len(),
            need: count.saturating_mul(size_of::<ForgetOne>()),
        };
        let (forgets, rest) =
            <[ForgetOne]>::ref_from_prefix_with_elems(self.rest, count).map_err(|_| short)?;
        self.rest = rest;
        Ok(forgets)
    }

    fn offer(&mut self) -> Result<Offer, Malformed> {
        let base = self.structure::<InitInBase>()?;
        let mut flags = InitFlags(u64::from(base.flags));
        if flags.contains(InitFlags::INIT_EXT) {
            flags.0 |= u64::from(*self.structure::<u32>()?) << 32;
        }
        Ok(Offer { major: base.major, minor: base.minor, max_readahead: base.max_readahead, flags })
    }

    fn setxattr(&mut self, negotiated: InitFlags) -> Result<Operation<'a>, Malformed> {
        let &SetxattrInBase { size, flags } = self.structure()?;
        let extended = negotiated.contains(InitFlags::SETXATTR_EXT);
        let setxattr_flags = if extended { self.structure::<SetxattrInMore>()?.setxattr_flags } else { 0 };
        Ok(Operation::Setxattr { name: self.name()?, value: self.bytes(size)?, flags, setxattr_flags })
    }

    fn ioctl(&mut self) -> Result<Operation<'a>, Malformed> {
        let ioctl = self.structure::<IoctlIn>()?;
        Ok(Operation::Ioctl(ioctl, self.bytes(ioctl.in_size)?))
    }

    fn write(&mut self) -> Result<Operation<'a>, Malformed> {
        let write = self.structure::<WriteIn>()?;
        Ok(Operation::Write(write, self.bytes(write.size)?))
    }

    fn rename(&mut self, new_dir: u64, flags: u32) -> Result<Operation<'a>, Malformed> {
        Ok(Operation::Rename { new_dir, flags, name: self.name()?, new_name: self.name()? })
    }

    pub fn operation(mut self, negotiated: InitFlags) -> Result<Operation<'a>, Malformed> {
        Ok(match self.opcode {
            opcode::ACCESS => Operation::Access(self.structure()?),
            opcode::BATCH_FORGET => Operation::BatchForget(self.forgets()?),
            opcode::BMAP => Operation::Bmap(self.structure()?),
            opcode::COPY_FILE_RANGE => Operation::CopyFileRange(self.structure()?),
            opcode::COPY_FILE_RANGE_64 => Operation::CopyFileRange64(self.structure()?),
            opcode::CREATE => Operation::Create(self.structure()?, self.name()?),
            opcode::DESTROY => Operation::Destroy,
            opcode::FALLOCATE => Operation::Fallocate(self.structure()?),
            opcode::FLUSH => Operation::Flush(self.structure()?),
            opcode::FORGET => Operation::Forget(self.structure::<ForgetIn>()?.nlookup),
            opcode::FSYNC => Operation::Fsync(self.structure()?),
            opcode::FSYNCDIR => Operation::Fsyncdir(self.structure()?),
            opcode::GETATTR => Operation::Getattr(self.structure()?),
            opcode::GETLK => Operation::Getlk(self.structure()?),
            opcode::GETXATTR => Operation::Getxattr(self.structure()?, self.name()?),
            opcode::INIT => Operation::Init(self.offer()?),
            opcode::INTERRUPT => Operation::Interrupt(Unique(self.structure::<InterruptIn>()?.unique)),
            opcode::IOCTL => self.ioctl()?,
            opcode::LINK => {
                Operation::Link { old_node: self.structure::<LinkIn>()?.oldnodeid, name: self.name()? }
            }
            opcode::LISTXATTR => Operation::Listxattr(self.structure()?),
            opcode::LOOKUP => Operation::Lookup(self.name()?),
            opcode::LSEEK => Operation::Lseek(self.structure()?),
            opcode::MKDIR => Operation::Mkdir(self.structure()?, self.name()?),
            opcode::MKNOD => Operation::Mknod(self.structure()?, self.name()?),
            opcode::OPEN => Operation::Open(self.structure()?),
            opcode::OPENDIR => Operation::Opendir(self.structure()?),
            opcode::POLL => Operation::Poll(self.structure()?),
            opcode::READ => Operation::Read(self.structure()?),
            opcode::READDIR => Operation::Readdir(self.structure()?),
            opcode::READDIRPLUS => Operation::Readdirplus(self.structure()?),
            opcode::READLINK => Operation::Readlink,
            opcode::RELEASE => Operation::Release(self.structure()?),
            opcode::RELEASEDIR => Operation::Releasedir(self.structure()?),
            opcode::REMOVEXATTR => Operation::Removexattr(self.name()?),
            opcode::RENAME => {
                let new_dir = self.structure::<RenameIn>()?.newdir;
                self.rename(new_dir, 0)?
            }
            opcode::RENAME2 => {
                let &Rename2In { newdir, flags, .. } = self.structure()?;
                self.rename(newdir, flags)?
            }
            opcode::RMDIR => Operation::Rmdir(self.name()?),
            opcode::SETATTR => Operation::Setattr(self.structure()?),
            opcode::SETLK => Operation::Setlk(self.structure()?),
            opcode::SETLKW => Operation::Setlkw(self.structure()?),
            opcode::SETXATTR => self.setxattr(negotiated)?,
            opcode::STATFS => Operation::Statfs,
            opcode::STATX => Operation::Statx(self.structure()?),
            opcode::SYMLINK => Operation::Symlink { name: self.name()?, target: self.name()? },
            opcode::SYNCFS => Operation::Syncfs,
            opcode::TMPFILE => Operation::Tmpfile(self.structure()?),
            opcode::UNLINK => Operation::Unlink(self.name()?),
            opcode::WRITE => self.write()?,
            unknown => Operation::Unknown(unknown),
        })
    }
}
