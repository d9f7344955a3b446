//! The page: one file without external resources. It loads its data from the JSON routes.

use serde_json::json;

/// Allows the page's own script and styles by their hashes, requests to the same origin, and nothing else. Trusted Types
/// make it an error to assign markup to an element. After an edit, a test prints the new hashes.
pub(super) const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; \
    script-src 'sha256-hwJfos7LFy38bCXsW45ocg8DH2m025+kDXf3m9vsRZE='; \
    style-src 'sha256-hld3hETTLwJ44D57IZu+b08nlyIIm2MFnoL8qywiOr0='; \
    img-src data:; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

const BEFORE_SETTINGS: &str = concat!(
    include_str!("head.html"),
    "<style>\n",
    include_str!("style.css"),
    include_str!("body.html")
);
const AFTER_SETTINGS: &str = concat!(
    "</script>\n<script>\n",
    include_str!("elements.js"),
    include_str!("update.js"),
    include_str!("focus.js"),
    include_str!("view.js"),
    include_str!("header.js"),
    include_str!("sections.js"),
    include_str!("repair.js"),
    include_str!("failures.js"),
    include_str!("actions.js"),
    include_str!("main.js"),
    "</script>\n</body>\n</html>\n"
);

pub(super) fn html(title: &str, queues: &[&str], allows_actions: bool) -> String {
    let settings = json!({ "title": title, "queues": queues, "allow_actions": allows_actions });
    // Without `<`, no name can close the element that contains the settings.
    let settings = settings.to_string().replace('<', "\\u003c");
    // Where a proxy's policy blocks the script, the page names the policy that it needs.
    let before = BEFORE_SETTINGS.replace("{policy}", CONTENT_SECURITY_POLICY);
    [before.as_str(), &settings, AFTER_SETTINGS].concat()
}

/// A page that has only this sentence, which is not escaped.
pub(super) fn notice(sentence: &'static str) -> String {
    let head = include_str!("head.html");
    format!("{head}</head>\n<body><main><p>{sentence}</p></main></body>\n</html>\n")
}
