// Recognizes the permanent errors of reqwest. Call `error_for_status()` inside the attempt, and
// pass this function to `give_up_if`.
//
// reqwest's error has no headers, so a 429 gets the normal backoff and counts as a failure. To
// honor `Retry-After`, use the `ClientLayer` of `mtaio-http`.

fn is_permanent(error: &reqwest::Error) -> bool {
    match error.status() {
        Some(status) => status.is_client_error() && ![408, 429].contains(&status.as_u16()),
        None => error.is_builder() || error.is_redirect(), // An invalid URL or a redirect loop.
    }
}
