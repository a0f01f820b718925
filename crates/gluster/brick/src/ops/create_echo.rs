//! The xdata of a reply to CREATE. Upstream returns the request's, as its translators have left it. The client of a
//! disperse set takes a brick for bad if its reply differs from the others', so a mixed set needs the same from this brick.

use gluster_format::dict::{Dict, Value};

use super::create::PREOP_KEY;
use crate::object::Object;

const ACCESS_ACL: &str = "system.posix_acl_access";

/// The keys that upstream's translators remove.
const CONSUMED: [&str; 4] = [PREOP_KEY, "glusterfs.inodelk-dom-count", "umask", "mode"];

fn owned(value: &Value<'_>) -> Value<'static> {
    match value.clone() {
        Value::Untyped(bytes) => Value::Untyped(bytes.into_owned().into()),
        Value::Text(bytes) => Value::Text(bytes.into_owned().into()),
        Value::Binary(bytes) => Value::Binary(bytes.into_owned().into()),
        Value::Int(number) => Value::Int(number),
        Value::Uint(number) => Value::Uint(number),
        Value::Double(number) => Value::Double(number),
        Value::Gfid(gfid) => Value::Gfid(gfid),
        Value::Iatt(attributes) => Value::Iatt(attributes),
        Value::Times(times) => Value::Times(times),
    }
}

/// Returns nothing to other clients, which do not read it.
pub fn echo(request_xdata: &Dict<'_>, file: &Object) -> Dict<'static> {
    if !request_xdata.contains("trusted.ec.config") {
        return Dict::ABSENT;
    }
    let is_consumed = |key: &[u8]| {
        CONSUMED.iter().any(|it| it.as_bytes() == key) || request_xdata.text(PREOP_KEY) == Some(key)
    };
    let kept = request_xdata.pairs.iter().filter(|(key, _)| !is_consumed(key));
    let mut xdata: Dict<'static> = kept.map(|(key, value)| (key.to_vec(), owned(value))).collect();
    if let Ok(Some(inherited)) = file.xattr(ACCESS_ACL) {
        xdata.set(ACCESS_ACL.as_bytes(), Value::Binary(inherited.into()));
    }
    xdata
}
