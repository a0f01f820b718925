//! Pacemaker's digests of an operation's parameters, by which the scheduler notices a changed definition.

use md5::{Digest, Md5};
use xml_escape::{Style, escape};

use crate::rule::Attributes;

/// The digest of these parameters.
pub fn of(parameters: &Attributes) -> String {
    let mut text = " <parameters".to_owned();
    for (name, value) in parameters {
        text += &format!(" {name}=\"{}\"", escape(value, Style::Attribute));
    }
    text += "/>\n";
    Md5::digest(text).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The `op-digest` of an operation. `parameters` are the resource's and the operation's own. Only a recurring
/// operation's digest covers its timeout.
pub fn of_operation(parameters: &Attributes, interval_ms: u64, timeout_ms: u64) -> String {
    let mut covered = parameters.clone();
    covered.extend((interval_ms > 0).then(|| ("CRM_meta_timeout".to_owned(), timeout_ms.to_string())));
    of(&covered)
}

/// The `op-restart-digest`, which covers only the parameters that a reload cannot change.
pub fn for_restart(parameters: &Attributes, names: &[String]) -> String {
    let mut covered = parameters.clone();
    covered.retain(|name, _| names.contains(name));
    of(&covered)
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_parameters_have_pacemakers_digest() {
        assert_eq!(super::of(&super::Attributes::new()), "f2317cad3d54cec5d7d7aa7d0bf35cf8");
    }
}
