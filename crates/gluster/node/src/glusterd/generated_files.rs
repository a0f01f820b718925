//! Writes volfiles only when their generated text changes, so that an administrator's edit survives commands that
//! do not concern the file, such as `volume start`.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use threads::{Mutex, MutexGuard};

use super::store_files::write_if_changed;

/// The text that this process has last generated for each file.
#[derive(Default)]
pub struct GeneratedFiles(Mutex<BTreeMap<PathBuf, String>>);

impl GeneratedFiles {
    fn texts(&self) -> MutexGuard<'_, BTreeMap<PathBuf, String>> {
        self.0.lock()
    }

    /// Returns whether the file has changed.
    pub fn write(&self, path: &Path, text: String) -> io::Result<bool> {
        let mut texts = self.texts();
        if texts.get(path) == Some(&text) && path.exists() {
            return Ok(false);
        }
        let has_changed = write_if_changed(path, &text)?;
        texts.insert(path.to_owned(), text);
        Ok(has_changed)
    }

    pub fn forget_removed(&self) {
        self.texts().retain(|path, _| path.exists());
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    #[test]
    fn an_edit_lasts_until_the_generated_text_changes() {
        let directory = tempfile::tempdir().unwrap();
        let files = super::GeneratedFiles::default();
        let path = directory.path().join("v.vol");
        let write =
            |text: &str| (files.write(&path, text.into()).unwrap(), fs::read_to_string(&path).unwrap());
        assert_eq!(write("one"), (true, "one".into()));
        fs::write(&path, "edited").unwrap();
        assert_eq!(write("one"), (false, "edited".into()));
        assert_eq!(write("two"), (true, "two".into()));
        fs::remove_file(&path).unwrap();
        assert_eq!(write("two"), (true, "two".into()));
    }
}
