//! Volume IDs, which PersistentVolumes store as their `volumeHandle`: `[POOL:]VOLUME[/DIRECTORY][#LABEL]`.

use std::fmt;

/// A directory of a volume. The label is dropped: it only lets several PersistentVolumes name one directory, which
/// Kubernetes would otherwise take for one.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct VolumeId {
    pool: Option<String>,
    volume: String,
    /// Never empty, `.` or `..`.
    names: Vec<String>,
}

/// Whether `text` can be the name of a volume or a pool.
pub fn is_name(text: &str) -> bool {
    (1..=255).contains(&text.len())
        && !text.starts_with('-')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

impl VolumeId {
    pub fn new(pool: Option<&str>, volume: &str, directory: &str) -> Result<Self, String> {
        if let Some(wrong) = pool.into_iter().chain([volume]).find(|name| !is_name(name)) {
            return Err(format!(
                "`{wrong}` is no name of a volume or a pool, which has letters, digits, - and _"
            ));
        }
        let names: Vec<String> =
            directory.split('/').filter(|name| !name.is_empty()).map(str::to_owned).collect();
        if names
            .iter()
            .any(|name| name == "." || name == ".." || name.len() > 255 || name.contains(['\0', '#']))
        {
            return Err(format!(
                "the directory `{directory}` may not contain `.`, `..`, `#` or a name over 255 bytes"
            ));
        }
        Ok(Self { pool: pool.map(str::to_owned), volume: volume.to_owned(), names })
    }

    pub fn parse(text: &str) -> Result<Self, String> {
        let place = text.split_once('#').map_or(text, |(place, _)| place).trim_start_matches('/');
        let (head, directory) = place.split_once('/').unwrap_or((place, ""));
        let (pool, volume) = head.split_once(':').map_or((None, head), |(pool, volume)| (Some(pool), volume));
        Self::new(pool, volume, directory)
            .map_err(|why| format!("volumeHandle `{text}` is not [POOL:]VOLUME[/DIRECTORY][#LABEL]: {why}"))
    }

    pub fn pool(&self) -> Option<&str> {
        self.pool.as_deref()
    }

    pub fn volume(&self) -> &str {
        &self.volume
    }

    /// The names on the way from the volume's root to the directory.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// The ID of the volume's root.
    pub fn whole_volume(&self) -> Self {
        Self { names: Vec::new(), ..self.clone() }
    }

    /// The ID without its pool.
    pub fn path(&self) -> String {
        self.names.iter().fold(self.volume.clone(), |path, name| path + "/" + name)
    }
}

impl fmt::Display for VolumeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.pool.iter().try_for_each(|pool| write!(f, "{pool}:"))?;
        f.write_str(&self.path())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_directory_give_one_id() {
        for (text, canonical) in [
            ("data", "data"),
            ("/data/", "data"),
            ("data//a/b c/#team/x", "data/a/b c"),
            ("far:data/a:b", "far:data/a:b"),
        ] {
            let id = VolumeId::parse(text).unwrap();
            assert_eq!(
                (id.to_string().as_str(), VolumeId::parse(canonical).unwrap()),
                (canonical, id.clone())
            );
        }
    }

    #[test]
    fn an_id_cannot_leave_its_volume_or_pass_for_an_option() {
        for wrong in ["", "#a", "data/../b", "data/./b", "-o", "a,b:data", "alpha:/data", "da ta", "data/a\0"]
        {
            assert!(VolumeId::parse(wrong).unwrap_err().contains("[POOL:]VOLUME"), "{wrong:?}");
        }
    }
}
