//! A policy's layer gets a request that isn't `Clone`. The message names `layer_once`.

use mtaio::policy::Policy;
use tower_layer::Layer;
use tower_service::Service;

struct Upload;

fn serve(_: impl Service<Upload>) {}

fn protect<S>(policy: Policy<String>, service: S)
where
    S: Service<Upload, Error = String, Future: Send> + Clone + Send + 'static,
{
    serve(policy.layer().layer(service));
}

fn main() {}
