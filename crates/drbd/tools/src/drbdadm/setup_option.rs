//! Options on drbdadm's command line that are drbdsetup's: `disk-options --c-max-rate=10M r0`.

use conf::Span;
use drbd_conf::model::Setting;
use drbd_conf::options::{Kind, OptionDef};
use drbd_conf::value;

/// One of them.
#[derive(Clone, Debug)]
pub struct SetupOption {
    /// Which, and its value, checked.
    pub setting: Setting,
    /// Whether a value was written; a flag may stand without.
    pub is_bare: bool,
}

impl SetupOption {
    /// As a word for drbdsetup.
    pub fn word(&self) -> String {
        let name = self.setting.option.name;
        if self.is_bare { format!("--{name}") } else { format!("--{name}={}", shown_value(&self.setting)) }
    }
}

/// What is shown of a secret.
pub const HIDDEN: &str = "_hidden_";

/// A value as it may be seen by others.
pub fn shown_value(setting: &Setting) -> &str {
    if setting.option.is_secret() { HIDDEN } else { &setting.value }
}

/// An option with the value that stands with it, or without one.
///
/// # Errors
/// The value is none; what to print.
pub fn checked(option: &'static OptionDef, text: Option<&str>) -> Result<SetupOption, String> {
    let name = option.name;
    let value = match (text, option.kind) {
        (Some(text), Kind::Device) if text != "-1" && text.parse::<u32>().is_err() => {
            return Err(format!("--{name}: `{text}` is not the minor of a device"));
        }
        (Some(text), _) => value::check(option, text)
            .map_err(|bad| format!("--{name}: {}\n  = help: {}", bad.message, bad.help))?,
        (None, _) => "yes".to_owned(),
    };
    let setting = Setting { option, value, span: Span::default(), in_syncer: false };
    Ok(SetupOption { setting, is_bare: text.is_none() })
}
