//! SVG drawing primitives, with integer coordinates and CSS classes.

use std::fmt::Write as _;

use xml_escape::{Style, escape};

/// The average character width of the proportional font in the SVG topology diagram, in hundredths of a
/// pixel.
const LETTER_CENTIPIXELS: i32 = 760;

/// The average character width of the bold font, in hundredths of a pixel.
const BOLD_CENTIPIXELS: i32 = 930;

/// The character width of the monospace font, in hundredths of a pixel.
const MONO_CENTIPIXELS: i32 = 723;

/// The style sheet. It paints its own background, so that the drawing is readable on any page, and follows
/// the reader's dark mode.
const STYLE: &str = include_str!("style.css");

/// The horizontal alignment of a text relative to its x coordinate (SVG's `text-anchor`).
#[derive(Clone, Copy, Debug)]
pub enum Anchor {
    Start,
    Middle,
    End,
}

/// Accumulates the elements of an SVG document.
#[derive(Debug, Default)]
pub struct Pen {
    body: String,
}

impl Pen {
    /// Draws a rectangle with rounded corners.
    pub fn rect(&mut self, class: &str, x: i32, y: i32, width: i32, height: i32, radius: i32) {
        let _ = writeln!(
            self.body,
            r#"<rect class="{class}" x="{x}" y="{y}" width="{width}" height="{height}" rx="{radius}"/>"#
        );
    }

    pub fn line(&mut self, class: &str, x1: i32, y1: i32, x2: i32, y2: i32) {
        let _ = writeln!(self.body, r#"<line class="{class}" x1="{x1}" y1="{y1}" x2="{x2}" y2="{y2}"/>"#);
    }

    pub fn circle(&mut self, class: &str, x: i32, y: i32, radius: i32) {
        let _ = writeln!(self.body, r#"<circle class="{class}" cx="{x}" cy="{y}" r="{radius}"/>"#);
    }

    /// Draws a cylinder, the usual symbol for a disk.
    pub fn cylinder(&mut self, class: &str, x: i32, y: i32, width: i32, height: i32) {
        let rx = width / 2;
        let ry = 4;
        let upper = y + ry;
        let side = height - 2 * ry;
        let _ = writeln!(
            self.body,
            "<path class=\"{class}\" d=\"M{x} {upper}a{rx} {ry} 0 0 1 {width} 0v{side}a{rx} {ry} 0 0 1 -{width} 0z\
             M{x} {upper}a{rx} {ry} 0 0 0 {width} 0\"/>"
        );
    }

    /// Draws a line of text, escaping it for XML.
    pub fn text(&mut self, class: &str, anchor: Anchor, x: i32, baseline: i32, text: &str) {
        let anchor = match anchor {
            Anchor::Start => "",
            Anchor::Middle => r#" text-anchor="middle""#,
            Anchor::End => r#" text-anchor="end""#,
        };
        let text = escaped(text);
        let _ = writeln!(self.body, r#"<text class="{class}" x="{x}" y="{baseline}"{anchor}>{text}</text>"#);
    }

    /// Returns the complete SVG document.
    pub fn finish(self, width: i32, height: i32, title: &str) -> String {
        let title = escaped(title);
        let body = self.body;
        format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" \
             viewBox=\"0 0 {width} {height}\" role=\"img\">\n<title>{title}</title>\n<style>\n{STYLE}</style>\n\
             <rect class=\"page\" x=\"0\" y=\"0\" width=\"{width}\" height=\"{height}\" rx=\"12\"/>\n{body}</svg>\n"
        )
    }
}

/// Escapes text for XML, and drops characters that XML cannot represent.
fn escaped(text: &str) -> String {
    escape(
        &text.replace(|c: char| c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}'), ""),
        Style::Attribute,
    )
}

/// Truncates `text` with an ellipsis to fit `room` pixels in the proportional font.
pub fn fitted(text: &str, room: i32) -> String {
    truncate(text, room, LETTER_CENTIPIXELS)
}

/// Truncates `text` with an ellipsis to fit `room` pixels in the bold font.
pub fn bold_fitted(text: &str, room: i32) -> String {
    truncate(text, room, BOLD_CENTIPIXELS)
}

/// Truncates `text` with an ellipsis to fit `room` pixels in the monospace font.
pub fn mono_fitted(text: &str, room: i32) -> String {
    truncate(text, room, MONO_CENTIPIXELS)
}

/// Returns the width of `text` in the monospace font, in pixels.
pub fn mono_width(text: &str) -> i32 {
    (text.chars().count() as i32 * MONO_CENTIPIXELS + 99) / 100
}

fn truncate(text: &str, room: i32, letter_centipixels: i32) -> String {
    let letters = usize::try_from(room * 100 / letter_centipixels).unwrap_or_default();
    if text.chars().count() <= letters {
        return text.to_owned();
    }
    text.chars().take(letters.saturating_sub(1)).chain(['\u{2026}']).collect()
}

#[cfg(test)]
mod tests {
    use super::{escaped, fitted};

    #[test]
    fn text_is_escaped_and_truncated() {
        assert_eq!(escaped("<a & \"b\">\u{1b}[1m"), "&lt;a &amp; &quot;b&quot;&gt;[1m");
        assert_eq!(fitted("drbd0", 100), "drbd0");
        assert_eq!(fitted("a name that is too long", 80), "a name th\u{2026}");
    }
}
