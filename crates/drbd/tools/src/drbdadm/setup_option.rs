//! Options on drbdadm's command line that are passed on to drbdsetup, as in `disk-options --c-max-rate=10M
//! r0`.

use conf::Span;
use drbd_conf::model::Setting;
use drbd_conf::options::{Kind, OptionDef};
use drbd_conf::value;

/// A drbd.conf option given on the command line.
#[derive(Clone, Debug)]
pub struct SetupOption {
    /// The option and its validated value.
    pub setting: Setting,
    /// The option is a flag that was given without a value.
    pub is_bare: bool,
}

impl SetupOption {
    /// Formats the option as a drbdsetup argument, hiding any secret.
    pub fn word(&self) -> String {
        let name = self.setting.option.name;
        if self.is_bare { format!("--{name}") } else { format!("--{name}={}", shown_value(&self.setting)) }
    }
}

/// The placeholder printed instead of a secret.
pub const HIDDEN: &str = "_hidden_";

/// A setting's value for display, with any secret hidden.
pub fn shown_value(setting: &Setting) -> &str {
    if setting.option.is_secret() { HIDDEN } else { &setting.value }
}

/// Validates an option's command-line value. A missing value means `yes`.
///
/// # Errors
/// If the value is invalid for the option.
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
