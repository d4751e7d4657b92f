//! The files that the binary embeds for browsers: the web UI, which `ui/` builds, and the manual.

use m3_http::api::{ApiError, WebUiCall, WebUiFile};
use m3_http::gzip;
use m3_metric::Hex;
use sha2::{Digest, Sha256};
use std::sync::OnceLock;

const TEXT: &str = "text/plain; charset=utf-8";

struct Asset {
    name: &'static str,
    content_type: &'static str,
    content: &'static [u8],
    compressed: OnceLock<Compressed>,
}

/// The compressed content and entity tag of a file, computed at its first request.
struct Compressed {
    gzip: Option<Vec<u8>>,
    /// A quoted prefix of the content's hash.
    tag: String,
}

macro_rules! asset {
    ($name:literal, $path:literal, $content_type:expr) => {
        Asset {
            name: $name,
            content_type: $content_type,
            content: include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/../", $path)),
            compressed: OnceLock::new(),
        }
    };
}

static FILES: [Asset; 6] = [
    asset!("index.html", "ui/dist/index.html", "text/html; charset=utf-8"),
    asset!("app.js", "ui/dist/assets/app.js", "text/javascript; charset=utf-8"),
    asset!("range.worker.js", "ui/dist/assets/range.worker.js", "text/javascript; charset=utf-8"),
    asset!("style.css", "ui/dist/assets/style.css", "text/css; charset=utf-8"),
    asset!("icon.svg", "ui/dist/assets/icon.svg", "image/svg+xml"),
    asset!("licenses.md", "ui/dist/assets/licenses.md", TEXT),
];

// `MANUAL`: the README, the changelog, the benchmarks and `docs`, as Markdown for the web UI.
include!(concat!(env!("OUT_DIR"), "/manual.rs"));

impl Asset {
    async fn compressed(&self) -> &Compressed {
        if let Some(compressed) = self.compressed.get() {
            return compressed;
        }
        let hash = Sha256::digest(self.content);
        let tag = Hex(&hash[..8]);
        let gzip = gzip::pack(self.content).await;
        self.compressed.get_or_init(|| Compressed { gzip, tag: format!("\"{tag}\"") })
    }
}

pub(crate) async fn find(call: &WebUiCall) -> Result<WebUiFile, ApiError> {
    let file = FILES.iter().chain(&MANUAL).find(|file| file.name == call.name);
    let file = file.ok_or_else(|| ApiError::not_found("the web UI has no such file"))?;
    let compressed = file.compressed().await;
    let is_known = call.known.as_deref().is_some_and(|tags| tags.contains(&compressed.tag));
    let gzip = compressed.gzip.as_deref().filter(|_| call.takes_gzip);
    Ok(WebUiFile {
        content_type: file.content_type,
        tag: &compressed.tag,
        is_gzip: gzip.is_some(),
        body: (!is_known).then_some(gzip.unwrap_or(file.content)),
    })
}
