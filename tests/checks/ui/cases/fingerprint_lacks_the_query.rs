use mtaio_http::server::IdempotencyLayer;

fn ignore_case(layer: IdempotencyLayer) -> IdempotencyLayer {
    layer.fingerprint(|_head, body| body.to_ascii_lowercase())
}

fn main() {}
