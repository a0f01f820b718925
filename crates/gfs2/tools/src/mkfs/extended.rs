//! The extended options of `mkfs.gfs2 -o`.

use block::Topology;
use cli::Keyword;
use gfs2_format::Superblock;

/// An extended option that `-o help` lists.
#[derive(Clone, Copy)]
pub enum Key {
    Help,
    StripeWidth,
    StripeUnit,
    Align,
    Format,
}

/// The options that `-o help` lists in gfs2-utils. `root_inherit_jdata` and `test_topology` are accepted too.
pub const OPTIONS: &[Keyword<Key>] = &[
    Keyword::new("help", "Display this help, then exit", Key::Help),
    Keyword::new(
        "swidth=N",
        "Specify the stripe width of the device, overriding probed values",
        Key::StripeWidth,
    ),
    Keyword::new(
        "sunit=N",
        "Specify the stripe unit of the device, overriding probed values",
        Key::StripeUnit,
    ),
    Keyword::new("align=[0|1]", "Disable or enable alignment of resource groups", Key::Align),
    Keyword::new("format=N", "Specify the format version number", Key::Format),
];

/// The output of `-o help`.
pub fn help() -> String {
    let lines: String = OPTIONS.iter().map(|row| format!("{:>15}  {}\n", row.syntax, row.help)).collect();
    format!("Extended options:\n{lines}")
}

/// The parsed values of all `-o` options.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Extended {
    /// The stripe unit (`sunit`), which overrides the device's topology.
    pub stripe_unit_bytes: Option<u64>,
    /// The stripe width (`swidth`), which overrides the device's topology.
    pub stripe_width_bytes: Option<u64>,
    /// Resource groups are aligned to the stripe (`align`).
    pub is_aligned: bool,
    /// Replaces the device's probed topology (`test_topology`).
    pub topology: Option<Topology>,
    /// The on-disk format version (`format`).
    pub format: u32,
    /// Files created in the root directory have journaled data (`root_inherit_jdata`).
    pub inherits_jdata: bool,
}

impl Default for Extended {
    fn default() -> Self {
        Self {
            stripe_unit_bytes: None,
            stripe_width_bytes: None,
            is_aligned: true,
            topology: None,
            format: *Superblock::FORMATS.end(),
            inherits_jdata: false,
        }
    }
}

/// The reason why parsing an `-o` argument stopped.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ParseError {
    /// `-o help` was given.
    Help,
    /// An option is unknown. Holds the error message, which is printed along with the help.
    Unknown(String),
    /// An option has an invalid value. Holds the error message.
    Invalid(String),
}

impl Extended {
    /// Applies the comma-separated options of one `-o` argument.
    ///
    /// # Errors
    /// If an option is unknown or invalid, or is `help`.
    pub fn apply(&mut self, options: &str, block_bytes: u32) -> Result<(), ParseError> {
        options.split(',').try_for_each(|option| {
            let mut parts = option.split('=');
            self.apply_one(parts.next().unwrap_or_default(), parts.next(), block_bytes)
        })
    }

    fn apply_one(&mut self, key: &str, value: Option<&str>, block_bytes: u32) -> Result<(), ParseError> {
        let bytes = |max| {
            let value = value.filter(|value| !value.is_empty());
            let value = value.ok_or_else(|| ParseError::Invalid(format!("Missing argument to '{key}'")))?;
            let number = size(value, block_bytes).filter(|number| *number <= max);
            number.ok_or_else(|| ParseError::Invalid(format!("Value of '{key}' is invalid")))
        };
        match cli::find(OPTIONS, key).map(|row| row.action) {
            None if key.is_empty() => {
                return Err(ParseError::Invalid("Missing argument to '-o' option".to_owned()));
            }
            Some(Key::StripeUnit) => self.stripe_unit_bytes = Some(bytes(u64::MAX)?),
            Some(Key::StripeWidth) => self.stripe_width_bytes = Some(bytes(u64::MAX)?),
            Some(Key::Align) => {
                self.is_aligned = match value {
                    Some("0") => false,
                    Some("1") => true,
                    _ => return Err(ParseError::Invalid("Option 'align' must be either 1 or 0".to_owned())),
                }
            }
            Some(Key::Format) => {
                self.format = bytes(u64::from(*Superblock::FORMATS.end()))? as u32;
                if !Superblock::FORMATS.contains(&self.format) {
                    let given = value.unwrap_or_default();
                    return Err(ParseError::Invalid(format!("Invalid filesystem format: {given}")));
                }
            }
            None if key == "root_inherit_jdata" => self.inherits_jdata = value.is_none() || bytes(1)? == 1,
            None if key == "test_topology" => {
                self.topology = topology(value.unwrap_or_default(), block_bytes)?
            }
            Some(Key::Help) => return Err(ParseError::Help),
            None => {
                let text = format!("Invalid extended option (specified with -o): '{key}'");
                return Err(ParseError::Unknown(text));
            }
        }
        Ok(())
    }
}

/// Parses the five colon-separated sizes of `test_topology`. Returns `None` if either sector size is 0.
fn topology(text: &str, block_bytes: u32) -> Result<Option<Topology>, ParseError> {
    let size = |text| {
        size(text, block_bytes)
            .ok_or_else(|| ParseError::Invalid("Value of 'test_topology' is invalid".to_owned()))
    };
    let sizes = text.split(':').map(size).collect::<Result<Vec<u64>, ParseError>>()?;
    let &[alignment, logical, minimum, optimal, physical] = sizes.as_slice() else {
        let few_or_many = if sizes.len() < 5 { "few" } else { "many" };
        return Err(ParseError::Invalid(format!("Too {few_or_many} topology values.")));
    };
    Ok((logical != 0 && physical != 0).then_some(Topology {
        alignment_offset_bytes: alignment,
        logical_sector_bytes: logical,
        minimum_io_bytes: minimum,
        optimal_io_bytes: optimal,
        physical_sector_bytes: physical,
    }))
}

/// Parses a size in bytes: decimal or `0x…`, with an optional suffix `b` (blocks), `s` (sectors) or one of
/// `kmgtpe`.
fn size(text: &str, block_bytes: u32) -> Option<u64> {
    let unit = text.chars().last()?.to_ascii_lowercase();
    let hexadecimal = text.strip_prefix("0x");
    let is_number = unit.is_ascii_digit() || hexadecimal.is_some() && matches!(unit, 'a'..='f');
    let factor = match unit {
        _ if is_number => 1,
        'b' => u64::from(block_bytes),
        's' => 512,
        _ => 1 << (10 * (1 + "kmgtpe".find(unit)?)),
    };
    let digits = |digits: &str| digits[..digits.len() - usize::from(!is_number)].to_owned();
    let number = match hexadecimal {
        Some(text) => u64::from_str_radix(&digits(text), 16),
        None => digits(text).parse(),
    };
    number.ok()?.checked_mul(factor)
}

#[cfg(test)]
mod tests {
    use super::{Extended, ParseError, size};

    #[test]
    fn sizes() {
        for (text, bytes) in [
            ("0", Some(0)),
            ("4096", Some(4096)),
            ("3b", Some(12288)),
            ("3s", Some(1536)),
            ("64K", Some(65536)),
            ("2e", Some(2 << 60)),
            ("0x1f", Some(31)),
            ("0x10k", Some(16384)),
            ("99e", None),
            ("k", None),
            ("", None),
            ("-1", None),
            ("4é", None),
            ("0x", None),
        ] {
            assert_eq!(size(text, 4096), bytes, "{text}");
        }
    }

    #[test]
    fn options() {
        let mut extended = Extended::default();
        extended.apply("sunit=64k,swidth=192k,align=0,format=1801,root_inherit_jdata", 4096).unwrap();
        let expected = Extended {
            stripe_unit_bytes: Some(65536),
            stripe_width_bytes: Some(196_608),
            is_aligned: false,
            topology: None,
            format: 1801,
            inherits_jdata: true,
        };
        assert_eq!(extended, expected);
        extended.apply("test_topology=0:512:65536:393216:512", 4096).unwrap();
        assert_eq!(extended.topology.unwrap().optimal_io_bytes, 393_216);
        extended.apply("test_topology=0:0:0:0:0", 4096).unwrap();
        assert_eq!(extended.topology, None);
        for (options, message) in [
            ("sunit", "Missing argument to 'sunit'"),
            ("format=1803", "Value of 'format' is invalid"),
            ("format=1800", "Invalid filesystem format: 1800"),
            ("align=2", "Option 'align' must be either 1 or 0"),
            ("", "Missing argument to '-o' option"),
            ("root_inherit_jdata=", "Missing argument to 'root_inherit_jdata'"),
            ("test_topology=1:2", "Too few topology values."),
        ] {
            assert_eq!(
                extended.apply(options, 4096),
                Err(ParseError::Invalid(message.to_owned())),
                "{options}"
            );
        }
        assert_eq!(extended.apply("help", 4096), Err(ParseError::Help));
    }
}
