//! [`Detach`]: owned copies of the parts of requests and replies.

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::LockRange;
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
