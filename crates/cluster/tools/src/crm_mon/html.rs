//! The status as a web page: each section of the text is a heading with nested lists.

use xml_escape::{Style, escape};

/// What a page has besides the status.
pub struct Page<'a> {
    pub title: &'a str,
    pub stylesheet: Option<&'a str>,
    /// How often a browser reloads it.
    pub refresh_s: Option<u64>,
}

impl Page<'_> {
    pub fn render(&self, status: &str) -> String {
        let title = escape(self.title, Style::Text);
        let mut head = format!("<title>{title}</title>\n<meta charset=\"utf-8\">\n");
        head.extend(
            self.refresh_s.map(|seconds| format!("<meta http-equiv=\"refresh\" content=\"{seconds}\">\n")),
        );
        let link = |uri| format!("<link rel=\"stylesheet\" href=\"{}\">\n", escape(uri, Style::Attribute));
        head.extend(self.stylesheet.map(link));
        format!(
            "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n{head}</head>\n<body>\n{}</body>\n</html>\n",
            body(status)
        )
    }
}

fn body(status: &str) -> String {
    const END_OF_LIST: &str = "</li>\n</ul>\n";
    let mut html = String::new();
    let mut open = 0_usize;
    for line in status.lines().filter(|line| !line.trim().is_empty()) {
        let text = line.trim_start();
        let indent = line.len() - text.len();
        let item = text.strip_prefix("* ");
        let depth = item.map_or(0, |_| (indent / 2).clamp(1, open + 1));
        html += &END_OF_LIST.repeat(open.saturating_sub(depth));
        let text = escape(item.unwrap_or(text), Style::Text);
        html += &match (item, text.strip_suffix(':')) {
            (Some(_), _) if depth > open => format!("<ul>\n<li>{text}"),
            (Some(_), _) => format!("</li>\n<li>{text}"),
            (None, Some(heading)) => format!("<h2>{heading}</h2>\n"),
            (None, None) => format!("<p>{text}</p>\n"),
        };
        open = depth;
    }
    html + &END_OF_LIST.repeat(open)
}

#[cfg(test)]
mod tests {
    #[test]
    fn lists_nest_and_text_is_escaped() {
        let html = super::body("A:\n  * g:\n    * <x>\n  * y\n\n   *** note ***\n").replace('\n', "");
        assert_eq!(
            html,
            "<h2>A</h2><ul><li>g:<ul><li>&lt;x&gt;</li></ul></li><li>y</li></ul><p>*** note ***</p>"
        );
    }
}
