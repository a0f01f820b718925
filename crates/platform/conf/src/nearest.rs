//! Suggestions for misspelled words.

/// The candidate with the smallest edit distance from `word`, if it is close enough to be a plausible typo.
pub fn nearest<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let allowed = (word.chars().count() / 3).clamp(1, 3);
    candidates
        .into_iter()
        .map(|candidate| (strsim::osa_distance(word, candidate), candidate))
        .filter(|&(errors, _)| errors <= allowed)
        .min_by_key(|&(errors, _)| errors)
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::nearest;

    #[test]
    fn only_close_words_are_suggested() {
        let words = ["timeout", "ping-int", "ping-timeout", "ko-count"];
        assert_eq!(nearest("timeuot", words), Some("timeout"));
        assert_eq!(nearest("pin-int", words), Some("ping-int"));
        assert_eq!(nearest("ping_timeout", words), Some("ping-timeout"));
        assert_eq!(nearest("quorum", words), None);
        assert_eq!(nearest("", words), None);
    }
}
