//! [`Detach`]: owned copies of requests and their parts.

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{self, LockRange, Request};
use gluster_format::xdr::Bytes;

/// Makes a value independent of its caller, by copying only what it borrows.
pub(crate) trait Detach {
    type Owned;

    fn detach(self) -> Self::Owned;
}

impl Detach for Bytes<'_> {
    type Owned = Bytes<'static>;

    fn detach(self) -> Bytes<'static> {
        self.into_owned().into()
    }
}

impl Detach for LockRange<'_> {
    type Owned = LockRange<'static>;

    fn detach(self) -> Self::Owned {
        LockRange { owner: self.owner.detach(), ..self }
    }
}

impl Detach for Dict<'_> {
    type Owned = Dict<'static>;

    fn detach(self) -> Self::Owned {
        let owned = |value: Value<'_>| match value {
            Value::Untyped(bytes) => Value::Untyped(bytes.detach()),
            Value::Text(bytes) => Value::Text(bytes.detach()),
            Value::Binary(bytes) => Value::Binary(bytes.detach()),
            Value::Int(number) => Value::Int(number),
            Value::Uint(number) => Value::Uint(number),
            Value::Double(number) => Value::Double(number),
            Value::Gfid(gfid) => Value::Gfid(gfid),
            Value::Iatt(attributes) => Value::Iatt(attributes),
            Value::Times(times) => Value::Times(times),
        };
        let pairs = self.pairs.into_iter().map(|(key, value)| (key.detach(), owned(value)));
        Dict { pairs: pairs.collect(), is_absent: self.is_absent }
    }
}

/// Lists the requests that DHT sends to a disperse set, each with the fields that can borrow besides `xdata`.
macro_rules! detach_requests {
    ($($variant:ident($body:ident $(, $field:ident)*),)*) => {
        impl Detach for Request<'_> {
            type Owned = Request<'static>;

            fn detach(self) -> Self::Owned {
                match self {
                    $(Self::$variant(it) => {
                        Request::$variant(fop::$body { $($field: it.$field.detach(),)* xdata: it.xdata.detach(), ..it })
                    })*
                    // A disperse set refuses this like any other request that it does not serve.
                    _ => Request::Ipc(fop::Ipc::default()),
                }
            }
        }
    };
}

detach_requests! {
    Lookup(Lookup, name), Stat(Stat), FStat(FStat), GetXattr(GetXattr, name), FGetXattr(FGetXattr, name),
    ReadLink(ReadLink), Access(Access), SetAttr(SetAttr), FSetAttr(FSetAttr), SetXattr(SetXattr, values),
    RemoveXattr(RemoveXattr, name), XattrOp(XattrOp, values), FXattrOp(FXattrOp, values), Create(Create, name),
    MkNod(MkNod, name), MkDir(MkDir, name), SymLink(SymLink, name, target), Link(Link, new_name),
    Rename(Rename, old_name, new_name), Unlink(Unlink, name), RmDir(RmDir, name), Open(Open), Release(Release),
    Read(Read), Seek(Seek), Write(Write), Fsync(Fsync), Truncate(Truncate), FTruncate(FTruncate), Flush(Flush),
    Fallocate(Fallocate), Discard(Discard), ZeroFill(ZeroFill), OpenDir(OpenDir), ReadDirP(ReadDir), FsyncDir(Fsync),
    ReleaseDir(Release), InodeLk(InodeLk, range, domain), FInodeLk(FInodeLk, range, domain),
    EntryLk(EntryLk, name, domain), Lk(Lk, range), StatFs(StatFsOf),
}
