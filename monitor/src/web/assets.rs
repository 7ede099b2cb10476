//! Static files, which are compiled into the binary.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;

use axum::extract::Path;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};

const CSS: &str = "text/css; charset=utf-8";
const JAVASCRIPT: &str = "text/javascript; charset=utf-8";
const SVG: &str = "image/svg+xml";

/// The name, the content type and the contents of each file.
const FILES: &[(&str, &str, &str)] = &[
    ("base.css", CSS, include_str!("../../static/base.css")),
    ("base.js", JAVASCRIPT, include_str!("../../static/base.js")),
    ("icons.svg", SVG, include_str!("../../static/icons.svg")),
    ("logo.svg", SVG, include_str!("../../static/logo.svg")),
    ("pages.css", CSS, include_str!("../../static/pages.css")),
    (
        "pages.js",
        JAVASCRIPT,
        include_str!("../../static/pages.js"),
    ),
];

/// Returns a file's URL. It changes with the contents, so browsers may cache it forever.
pub(super) fn url(name: &str) -> String {
    static VERSION: LazyLock<u64> = LazyLock::new(|| {
        let mut hasher = DefaultHasher::new();
        FILES.hash(&mut hasher);
        hasher.finish()
    });
    format!("/static/{name}?v={:08x}", *VERSION >> 32)
}

pub(super) async fn serve(Path(name): Path<String>) -> Response {
    let Some((_, content_type, contents)) = FILES.iter().find(|file| file.0 == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let headers = [
        (header::CONTENT_TYPE, *content_type),
        (header::CACHE_CONTROL, "public, max-age=31536000, immutable"),
    ];
    (headers, *contents).into_response()
}
