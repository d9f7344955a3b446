// A function for `batch_each` that returns a failed request's error for each item.
//
// An `Arc<anyhow::Error>` doesn't convert back to an `anyhow::Error`. With anyhow, give each item
// an `anyhow!("{error:#}")` instead, or a `GiveUp` if the error is permanent. For a 429, give each
// item a `RetryAfter`.

use std::io;
use std::sync::Arc;

/// The function for `batch_each`.
async fn embed(texts: Vec<String>) -> Vec<Result<Vec<f32>, Arc<io::Error>>> {
    match request(&texts).await {
        Ok(vectors) => vectors.into_iter().map(Ok).collect(),
        Err(error) => vec![Err(Arc::new(error)); texts.len()],
    }
}

/// Your client.
async fn request(texts: &[String]) -> io::Result<Vec<Vec<f32>>> {
    Ok(vec![vec![0.0; 768]; texts.len()])
}
