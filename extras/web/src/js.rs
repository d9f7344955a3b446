//! JavaScript functions that every browser, worker and server provides.

use wasm_bindgen::prelude::*;

#[wasm_bindgen]
extern "C" {
    /// Milliseconds on a monotonic clock, since the page or process started.
    #[wasm_bindgen(js_namespace = performance, js_name = now)]
    pub(crate) fn monotonic_millis() -> f64;

    /// Milliseconds since 1970.
    #[wasm_bindgen(js_namespace = Date, js_name = now)]
    pub(crate) fn unix_millis() -> f64;

    /// A number in `[0, 1)`.
    #[wasm_bindgen(js_namespace = Math)]
    pub(crate) fn random() -> f64;

    /// Converts any value to a string. Throws if the object can't be converted.
    #[wasm_bindgen(catch, js_name = String)]
    pub(crate) fn text_of(value: &JsValue) -> Result<String, JsValue>;

    /// Calls `callback` after the running JavaScript has returned, before the event loop continues.
    #[wasm_bindgen(js_name = queueMicrotask)]
    pub(crate) fn queue_microtask(callback: &JsValue);

    /// Calls `callback` with `argument` from the event loop. Returns a number in browsers, and an object in Node.
    /// Throws on Cloudflare Workers if the request has too many timers.
    #[wasm_bindgen(catch, js_name = setTimeout)]
    pub(crate) fn set_timeout(
        callback: &JsValue,
        millis: f64,
        argument: u64,
    ) -> Result<JsValue, JsValue>;

    #[wasm_bindgen(js_name = clearTimeout)]
    pub(crate) fn clear_timeout(timeout: &JsValue);
}
