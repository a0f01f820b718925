//! Gives miette the lines around a position. Its own search starts at the top of the file, for every diagnostic.

use miette::{MietteError, MietteSpanContents, SourceCode, SourceSpan, SpanContents};

use crate::sources::{FileId, Sources};

/// One file of a configuration, with its secrets masked.
#[derive(Debug)]
pub(crate) struct Excerpts<'a> {
    sources: &'a Sources,
    file: FileId,
}

impl<'a> Excerpts<'a> {
    pub(crate) fn new(sources: &'a Sources, file: FileId) -> Self {
        Self { sources, file }
    }
}

impl SourceCode for Excerpts<'_> {
    fn read_span<'a>(
        &'a self,
        span: &SourceSpan,
        lines_before: usize,
        lines_after: usize,
    ) -> Result<Box<dyn SpanContents<'a> + 'a>, MietteError> {
        let (skipped_lines, skipped_bytes) =
            self.sources.line_before(self.file, span.offset(), lines_before + 1);
        let rest = &self.sources.shown(self.file).as_bytes()[skipped_bytes..];
        let within: SourceSpan = (span.offset() - skipped_bytes, span.len()).into();
        let found: Box<dyn SpanContents<'a> + 'a> = rest.read_span(&within, lines_before, lines_after)?;
        Ok(Box::new(MietteSpanContents::new_named(
            self.sources.path(self.file).display().to_string(),
            found.data(),
            (found.span().offset() + skipped_bytes, found.span().len()).into(),
            found.line() + skipped_lines,
            found.column(),
            found.line_count() + skipped_lines,
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excerpt_is_what_a_search_from_the_top_finds() {
        let text = "one\n\ntwo {\r\n  three;\n}\nfour\nfive";
        let mut sources = Sources::new();
        let file = sources.add("file".as_ref(), text.to_owned()).unwrap();
        let parts = |found: Box<dyn SpanContents<'_> + '_>| {
            (found.data().to_vec(), *found.span(), found.line(), found.column(), found.line_count())
        };
        for (start, context) in (0..text.len()).flat_map(|start| [(start, 0), (start, 1)]) {
            for len in 1..=text.len() - start {
                let span = (start, len).into();
                let ours = Excerpts::new(&sources, file).read_span(&span, context, context).map(parts);
                assert_eq!(
                    ours.unwrap(),
                    parts(text.read_span(&span, context, context).unwrap()),
                    "{span:?}"
                );
            }
        }
    }
}
