//! The status page at `/`, assembled into one document from the files in `page/`. It contains no data; its script
//! fetches `/overview` and `/v1`.

use std::sync::LazyLock;

use axum::http::header;
use axum::response::{IntoResponse, Response};
use ring::digest::{SHA256, digest};

const STYLE: &str = include_str!("page/style.css");
const SCRIPT: &str = concat!(
    include_str!("page/text.js"),
    include_str!("page/model.js"),
    include_str!("page/draw.js"),
    include_str!("page/main.js"),
);

static PAGE: LazyLock<String> = LazyLock::new(|| {
    include_str!("page/index.html")
        .replace("<style></style>", &format!("<style>{STYLE}</style>"))
        .replace(
            "<script></script>",
            &format!("<script type=\"module\">{SCRIPT}</script>"),
        )
});

/// The Content Security Policy. It allows only this script and style, and requests to this node. Trusted types prevent
/// text from becoming markup.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    // Browsers normalize line endings before they hash the text.
    let hash = |text: &str| {
        data_encoding::BASE64.encode(digest(&SHA256, text.replace('\r', "").as_bytes()).as_ref())
    };
    format!(
        "default-src 'none'; script-src 'sha256-{}'; style-src 'sha256-{}'; connect-src 'self'; img-src data:; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
        hash(SCRIPT),
        hash(STYLE)
    )
});

pub(super) async fn page() -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, POLICY.as_str()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-cache"),
    ];
    (headers, PAGE.as_str()).into_response()
}
