//! The page with simulated nodes: size, keyboard, themes, a phone, and names that look like markup.

use std::time::{Duration, Instant};

use observe::{Kind, Subject, condition};
use serde_json::json;

use crate::browser::Browser;
use crate::fleet;
use crate::site::Site;

/// The luminance of the page, and the lowest WCAG contrast of any text with what is behind it.
const COLOURS: &str = "{
    const pen = new OffscreenCanvas(1, 1).getContext('2d');
    const luminance = (colour) => {
        pen.fillStyle = colour;
        pen.fillRect(0, 0, 1, 1);
        const [r, g, b] = [...pen.getImageData(0, 0, 1, 1).data].map((value) => ((value / 255 + 0.055) / 1.055) ** 2.4);
        return 0.2126 * r + 0.7152 * g + 0.0722 * b;
    };
    const behind = (own) => {
        const colour = getComputedStyle(own).backgroundColor;
        return colour === 'rgba(0, 0, 0, 0)' ? behind(own.parentElement) : colour;
    };
    const contrasts = all('body *').filter((own) => own.innerText).map((own) => {
        const [a, b] = [getComputedStyle(own).color, behind(own)].map((colour) => luminance(colour) + 0.05);
        return Math.max(a / b, b / a);
    });
    [luminance(behind(document.body)), Math.min(...contrasts)]
}";

#[test]
fn sixteen_nodes_with_two_hundred_volumes() {
    let Some(mut browser) = Browser::start("sixteen_nodes_with_two_hundred_volumes") else { return };
    let site = Site::certified(&[]);
    let mut nodes = fleet::pool(&site, 16, 200);
    let console = site.console(&String::from_iter(nodes.iter().map(|node| &*node.option)));
    browser.open(&console.url);
    browser.shows(".headline", "17 of 17 servers answering · 200 volumes");
    assert_eq!(browser.value("one('.row.volume a').innerText"), "vol7", "problems come first");
    browser.shows(".problem", "gluster volume start vol107 force");
    browser.inspect("scale-first");
    let begun = Instant::now();
    nodes.remove(11);
    browser.shows(".server.silent", "node12");
    let delay = begun.elapsed();
    println!("a lost node shown in {delay:?}");
    let begun = Instant::now();
    browser.click("button", "Show 192 more");
    browser.until("all('.row.volume').length === 200 && all('.volume .mark').length === 600");
    browser.value("new Promise(requestAnimationFrame)");
    println!("all volumes drawn in {:?}", begun.elapsed());

    browser.click("button", "Show fewer");

    themes(&mut browser);
    keyboard(&mut browser);
    browser.resize(360, 1400);
    for (key, title) in [("1", "Action"), ("2", "Events"), ("3", "What if"), ("4", "Lint"), ("5", "Links")] {
        browser.press(key);
        browser.shows("h1", title);
        browser.inspect(&format!("scale-phone-{key}"));
    }
    println!("the console's peak memory is {} MiB", console.peak_mib());
    drop(console);
    browser.shows("#notice", "does not answer");
    browser.until("one('main.stale')");
    assert!(delay < Duration::from_secs(2));
}

fn themes(browser: &mut Browser) {
    let check = |browser: &mut Browser, is_dark: bool| {
        let [luminance, contrast]: [f64; 2] = serde_json::from_value(browser.value(COLOURS)).unwrap();
        assert!((luminance < 0.5) == is_dark && contrast >= 4.5, "{luminance}, {contrast}");
    };
    for scheme in ["light", "dark"] {
        browser.prefer(scheme);
        browser.inspect(&format!("scale-{scheme}"));
        check(browser, scheme == "dark");
    }
    browser.press("t");
    check(browser, false);
}

fn tab_to(browser: &mut Browser, text: &str) {
    let is_found = (0..60).any(|_| {
        browser.press("Tab");
        browser
            .value("document.activeElement.title + document.activeElement.innerText")
            .to_string()
            .contains(text)
    });
    assert!(is_found, "{text}");
    assert_eq!(browser.value("getComputedStyle(document.activeElement).outlineStyle"), "solid");
}

fn keyboard(browser: &mut Browser) {
    browser.write("/nothing");
    browser.shows(".drawing", "Nothing matches");
    browser.press("Escape");
    browser.write("/vol157");
    browser.until("all('.row.volume').length === 1 && all('.server').length === 3");
    tab_to(browser, "vol157");
    // The focus and the filter must survive an update, which changes the age of the lost node's report.
    let before = browser.value("one('.problem').innerText");
    browser.until(&format!("one('.problem').innerText !== {before} && one('#filter').value === 'vol157'"));
    browser.press("Enter");
    browser.shows("h1", "vol157");
    browser.inspect("scale-volume");
    tab_to(browser, "node9: up");
    browser.press("Enter");
    browser.shows("h1", "node9:/bricks/vol157");
    browser.press("3");
    browser.shows("h1", "What if");
    tab_to(browser, "node9");
    browser.press("Enter");
    browser.shows("tbody tr:first-child", "would keep 1 of 3 bricks and needs 2");
    browser.inspect("scale-loss");
    browser.press("p");
    browser.shows("#notice", "Paused");
    assert_eq!(browser.value("one('#health').textContent + one('#pause').textContent"), " PausedResume");
    browser.press("p");
    browser.until("one('#notice').hidden");
}

#[test]
fn names_are_shown_as_text() {
    const NAME: &str = r#""><img class=planted src=x> &amp; #?%2f+'</script>"#;
    let Some(mut browser) = Browser::start("names_are_shown_as_text") else { return };
    let mut subject = Subject::new(Kind::Filesystem, NAME, NAME);
    subject.set(&format!("link.{NAME}"), NAME);
    subject.raise_for(&condition::FILESYSTEM_WITHDRAWN, NAME, NAME);
    let mut snapshot = fleet::snapshot(NAME, &[subject]);
    snapshot["events"] =
        json!([{ "unix_ms": i64::MAX, "severity": "ok", "kind": NAME, "name": NAME, "message": NAME }]);
    snapshot["lint"] =
        json!([{ "severity": NAME, "file": NAME, "line": 1, "code": NAME, "reason": NAME, "mend": NAME }]);
    snapshot["losses"] = json!({ NAME: NAME });
    let site = Site::certified(&[]);
    let odd = fleet::node(&site, "odd", &snapshot);
    let garbled = fleet::node(&site, "garbled", &json!({ "status": 1 }));
    let console = site.console(&format!("{}{}", odd.option, garbled.option));
    browser.open(&console.url);
    browser.shows(".problem", "its report is not understood");
    for (link, text, place) in [
        (".label a", NAME, ".comparison"),
        (".server", NAME, ".headline:has(a) h1"),
        ("a", "What if it were lost?", "pre"),
        ("nav a", "Events", "td"),
        ("nav a", "Lint", ".next"),
        ("nav a", "Links", "td"),
        ("nav a", "Overview", ".problem code"),
    ] {
        browser.click(link, text);
        browser.shows(place, NAME);
        assert_eq!(browser.value("[all('.planted').length, faults]"), json!([0, []]), "{place}");
    }
    assert_eq!(
        browser.value("try { document.body.innerHTML = '' } catch (error) { error.name }"),
        "TypeError"
    );
}
