//! One 4 KiB page of a bitmap.

use std::sync::{Arc, LazyLock};

use super::{PAGE_BYTES, WORDS_PER_PAGE};

type Words = [u64; WORDS_PER_PAGE];

static CLEAR: LazyLock<Page> = LazyLock::new(|| Page { words: Arc::new([0; _]), set: 0 });
static FULL: LazyLock<Page> = LazyLock::new(|| Page { words: Arc::new([!0; _]), set: Page::BITS });

fn count_ones(words: &Words) -> u64 {
    words.iter().map(|word| u64::from(word.count_ones())).sum()
}

/// A page that is copied on write, so a clone is a snapshot without memory of its own.
///
/// Invariants: `set` is the number of set bits; all clear pages share their words, and so do all full ones.
#[derive(Clone, Eq, PartialEq)]
pub struct Page {
    words: Arc<Words>,
    set: u64,
}

impl Page {
    pub(super) const BITS: u64 = PAGE_BYTES as u64 * 8;

    /// A page whose bits all equal `is_set`.
    pub fn uniform(is_set: bool) -> Self {
        if is_set { FULL.clone() } else { CLEAR.clone() }
    }

    pub(super) fn from_words(words: &Words) -> Self {
        let is_uniform = matches!(words[0], 0 | u64::MAX) && words[1..] == words[..WORDS_PER_PAGE - 1];
        if is_uniform {
            return Self::uniform(words[0] != 0);
        }
        Self { words: Arc::new(*words), set: count_ones(words) }
    }

    pub(super) fn words(&self) -> &Words {
        &self.words
    }

    /// The number of set bits.
    pub(super) fn count(&self) -> u64 {
        self.set
    }

    pub(super) fn set_word(&mut self, at: usize, word: u64) {
        let old = std::mem::replace(&mut Arc::make_mut(&mut self.words)[at], word);
        self.set = self.set + u64::from(word.count_ones()) - u64::from(old.count_ones());
        if matches!(self.set, 0 | Self::BITS) {
            *self = Self::uniform(self.set != 0);
        }
    }

    /// The page as it is on disk.
    pub fn bytes(&self) -> [u8; PAGE_BYTES] {
        let mut bytes: [u8; PAGE_BYTES] = [0; _];
        for (out, word) in bytes.as_chunks_mut().0.iter_mut().zip(self.words()) {
            *out = word.to_le_bytes();
        }
        bytes
    }

    pub(super) fn check_invariants(&self) {
        if Arc::ptr_eq(&self.words, &CLEAR.words) || Arc::ptr_eq(&self.words, &FULL.words) {
            return assert_eq!(
                self.set,
                u64::from(self.words[0] != 0) * Self::BITS,
                "a uniform page miscounts its bits"
            );
        }
        assert!(!matches!(self.set, 0 | Self::BITS), "a uniform page has memory of its own");
        assert_eq!(self.set, count_ones(&self.words), "a bitmap page miscounts its set bits");
    }
}

impl std::fmt::Debug for Page {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Page({} bits set)", self.set)
    }
}
