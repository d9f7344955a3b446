// Posts lines of JSON to an HTTP API. It stays within the API's limits of 500 lines and 1 MB per
// request, and honors `Retry-After`. The writer has its own timeout and retries, so the client
// needs neither.
//
// It also needs `mtaio-http`, `reqwest`, `serde_json`, `thiserror` and `tracing-subscriber`.

use std::time::Duration;

use mtaio::RetryAfter;
use mtaio::batch::BatchWriter;
use mtaio::error::find_cause;
use mtaio_http::client::retry_after;
use mtaio_tokio::Tokio;

#[derive(Debug, thiserror::Error)]
#[error("the API responded with status {0}")]
struct Status(u16);

fn check(rt: &Tokio, response: &reqwest::Response) -> anyhow::Result<()> {
    let status = Status(response.status().as_u16());
    match retry_after(rt, response.headers()) {
        // Some APIs, such as Elasticsearch's bulk API, respond with 200 and list the failed items
        // in the body. Read that body, and return an error.
        _ if response.status().is_success() => Ok(()),
        Some(delay) => Err(RetryAfter::new(delay, status).into()),
        None => Err(status.into()),
    }
}

fn is_invalid(error: &anyhow::Error) -> bool {
    // If your API throttles with a 400, read the body, and return `false` for that. Otherwise,
    // constant throttling costs up to 5% of the items.
    matches!(find_cause(error.as_ref()), Some(Status(400 | 413 | 422)))
}

/// Drops the lines that a response such as `{"invalid_lines": [0, 7]}` names. That takes one more
/// request, while the writer's search takes many, and can cost valid events in an overload.
async fn without_invalid_lines(
    lines: Vec<String>,
    response: reqwest::Response,
) -> Option<Vec<String>> {
    let body: serde_json::Value = serde_json::from_slice(&response.bytes().await.ok()?).ok()?;
    let invalid = body["invalid_lines"].as_array()?;

    let mut valid = Vec::new();
    for (index, line) in (0_u64..).zip(lines) {
        if invalid.iter().any(|named| named.as_u64() == Some(index)) {
            // The writer counts this line as written, so report it here, or save it.
            eprint!("dropped an invalid event: {line}");
        } else {
            valid.push(line);
        }
    }
    Some(valid)
}

/// Each item is one line, and ends with a newline.
fn http_writer(rt: &Tokio, url: reqwest::Url) -> anyhow::Result<BatchWriter<String>> {
    // Keep redirects off, and accept only a 2xx. After a 301, 302 or 303, reqwest would send a
    // `GET` without the events, and that `GET` can succeed. With redirects off, `error_for_status`
    // treats the redirect itself as a success.
    let client = reqwest::Client::builder().redirect(reqwest::redirect::Policy::none()).build()?;
    let clock = rt.clone();
    let post = move |lines: &[String]| {
        let request = client.post(url.clone()).header("content-type", "application/x-ndjson");
        request.body(lines.concat()).send()
    };
    let upload = async move |lines: Vec<String>| {
        // A URL can hold a key, so keep it out of the errors.
        let response = post(&lines).await.map_err(reqwest::Error::without_url)?;
        let result = check(&clock, &response);
        if !result.as_ref().is_err_and(|error| error.is::<Status>() && is_invalid(error)) {
            return result;
        }

        match without_invalid_lines(lines, response).await {
            None => result, // The writer searches for them.
            Some(valid) if valid.is_empty() => Ok(()),
            Some(valid) => check(&clock, &post(&valid).await.map_err(reqwest::Error::without_url)?),
        }
    };

    let writer = BatchWriter::builder(rt, 500)
        .name("events")
        .max_weight(1_000_000, String::len)
        .build(upload, is_invalid)?;
    Ok(writer)
}

/// Call this from your handlers. The id lets the API drop an event that a retry sends again.
fn track(events: &BatchWriter<String>, id: &str, name: &str) {
    // Create the id before the put. An id that is created inside `upload` changes with each retry.
    let event = serde_json::json!({ "id": id, "name": name });
    // An outage shouldn't fail the request. The writer counts and logs rejected events.
    let _ = events.try_put(format!("{event}\n"));
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt::init();
    let events = http_writer(&Tokio::current()?, "https://events.example/v1/batch".parse()?)?;
    track(&events, "order-7-paid", "purchase");
    Ok(events.shutdown(Duration::from_secs(5)).await?)
}
