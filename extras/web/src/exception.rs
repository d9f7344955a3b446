use wasm_bindgen::JsValue;

use crate::js;

/// A JavaScript exception or promise rejection, as an error that is `Send`.
///
/// The `?` operator converts the `JsValue` that `wasm-bindgen` returns into this type. Only the message is kept, such
/// as `Error: busy`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Exception {
    text: Box<str>,
}

impl From<JsValue> for Exception {
    fn from(thrown: JsValue) -> Self {
        // Not every object can be converted to a string.
        let text =
            js::text_of(&thrown).unwrap_or_else(|_| "unknown JavaScript exception".to_owned());
        Self { text: text.into() }
    }
}
