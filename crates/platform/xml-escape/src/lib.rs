//! Escapes text for XML. The tools lay out their XML themselves, because it must match the originals' byte for byte.

#![forbid(unsafe_code)]

/// Selects the characters to escape in XML in addition to `&`, `<` and `>`. The upstream tools whose output
/// Lockstep reproduces differ in this.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Style {
    /// Escapes nothing beyond `&`, `<` and `>`, as libxml2 does in the text of an element.
    Text,
    /// Also escapes double quotes, tabs and line ends, as libxml2 does in an attribute value.
    Attribute,
    /// Also escapes single and double quotes, as `drbdadm dump-xml` does in text and attribute values.
    Quotes,
}

pub fn escape(text: &str, style: Style) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match (character, style) {
            ('&', _) => escaped.push_str("&amp;"),
            ('<', _) => escaped.push_str("&lt;"),
            ('>', _) => escaped.push_str("&gt;"),
            ('"', Style::Attribute | Style::Quotes) => escaped.push_str("&quot;"),
            ('\'', Style::Quotes) => escaped.push_str("&apos;"),
            ('\t', Style::Attribute) => escaped.push_str("&#9;"),
            ('\n', Style::Attribute) => escaped.push_str("&#10;"),
            ('\r', Style::Attribute) => escaped.push_str("&#13;"),
            _ => escaped.push(character),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::{Style, escape};

    #[test]
    fn each_style_escapes_its_own_characters() {
        let text = "<&>\"'\t\r\n";
        assert_eq!(escape(text, Style::Text), "&lt;&amp;&gt;\"'\t\r\n");
        assert_eq!(escape(text, Style::Attribute), "&lt;&amp;&gt;&quot;'&#9;&#13;&#10;");
        assert_eq!(escape(text, Style::Quotes), "&lt;&amp;&gt;&quot;&apos;\t\r\n");
    }
}
