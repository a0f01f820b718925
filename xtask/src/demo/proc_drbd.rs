//! Parses the output of `lockstep proc drbd`.

/// The state of the first DRBD minor, as parsed from the output of `lockstep proc drbd`.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Device {
    /// The connection state, such as `Connected` or `SyncSource`.
    pub connection: String,
    /// The local and the peer's role, such as `Primary/Secondary`.
    pub roles: String,
    /// The local and the peer's disk state, such as `UpToDate/Inconsistent`.
    pub disks: String,
    /// The progress of a running resync.
    pub resync: Option<Resync>,
}

/// The progress of a DRBD resync, as parsed from the output of `lockstep proc drbd`.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Resync {
    /// The progress bar, such as `[==>....]`.
    pub bar: String,
    /// The progress, in tenths of a percent.
    pub permille: u32,
    /// Remaining time: `0:00:07`.
    pub finish: String,
    /// The recent resync rate.
    pub kib_per_s: u64,
}

impl Device {
    /// Parses the state of the first DRBD minor from text in the format of /proc/drbd. Returns `None` if the
    /// text lists no minor.
    pub fn parse(text: &str) -> Option<Self> {
        Some(Self {
            connection: word_after(text, " cs:")?.to_owned(),
            roles: word_after(text, " ro:")?.to_owned(),
            disks: word_after(text, " ds:")?.to_owned(),
            resync: resync(text),
        })
    }
}

fn resync(text: &str) -> Option<Resync> {
    let line = text.lines().find(|line| line.contains("sync'ed:"))?;
    let bar = line.get(line.find('[')?..=line.find(']')?)?.to_owned();
    let digits = |word: &str| word.chars().filter(char::is_ascii_digit).collect::<String>();
    let permille = digits(word_after(line, "sync'ed:")?.trim_end_matches('%')).parse().ok()?;
    let finish = word_after(text, "finish:")?.to_owned();
    let kib_per_s = digits(word_after(text, "speed:")?).parse().ok()?;
    Some(Resync { bar, permille, finish, kib_per_s })
}

fn word_after<'a>(text: &'a str, label: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(label)?;
    rest.split_whitespace().next()
}

#[cfg(test)]
mod tests {
    use super::{Device, Resync};

    const HEAD: &str = "version: 8.3.11 (api:88/proto:86-96)\nsrcversion: 71955441799F513ACA6DA60 \n";

    #[test]
    fn a_resync_and_its_end() {
        let text = format!(
            "{HEAD} 0: cs:SyncSource ro:Primary/Secondary ds:UpToDate/Inconsistent C r-----\n    \
             ns:242176 nr:0 dw:0 dr:242176 al:8 bm:16 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:739260\n\
             \t[===>................] sync'ed: 24.7% (739260/976828)K\n\
             \tfinish: 0:00:07 speed: 102,460 (102,460) K/sec\n"
        );
        let device = Device::parse(&text).expect("a minor");
        assert_eq!(device.connection, "SyncSource");
        assert_eq!(device.roles, "Primary/Secondary");
        let resync = Resync {
            bar: "[===>................]".into(),
            permille: 247,
            finish: "0:00:07".into(),
            kib_per_s: 102_460,
        };
        assert_eq!(device.resync, Some(resync));

        let text = format!("{HEAD} 0: cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate C r-----\n");
        let device = Device::parse(&text).expect("a minor");
        assert_eq!((device.disks.as_str(), device.resync), ("UpToDate/UpToDate", None));
    }

    #[test]
    fn the_last_percent_and_no_minor() {
        let text = " 0: cs:SyncSource ro:Primary/Secondary ds:UpToDate/Inconsistent C r-----\n\
                    \t[===================>] sync'ed:100.0% (4/976828)K\n\tfinish: 0:00:00 speed: 7 (7) K/sec\n";
        let permille = Device::parse(text).and_then(|device| device.resync).map(|resync| resync.permille);
        assert_eq!(permille, Some(1000));
        assert_eq!(Device::parse(HEAD), None);
    }
}
