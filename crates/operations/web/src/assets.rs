//! The page's files, embedded in the binary.

use http_server::{Bytes, Response, Status};

macro_rules! embedded {
    ($($name:literal),*) => { &[$((concat!("/", $name), include_str!(concat!("../assets/", $name)))),*] };
}

const FILES: &[(&str, &str)] = embedded!(
    "index.html",
    "icon.svg",
    "page.css",
    "drawing.css",
    "main.js",
    "dom.js",
    "format.js",
    "parts.js",
    "drawing.js",
    "charts.js",
    "pages.js",
    "detail.js"
);

pub fn find(path: &str) -> Option<Response> {
    let path = if path == "/" { "/index.html" } else { path };
    let (_, text) = FILES.iter().find(|(name, _)| *name == path)?;
    let content_type = match path.rsplit('.').next()? {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Some(Response::from_bytes(Status::Ok, content_type, Bytes::from_static(text.as_bytes())))
}
