// An HTTP client with an adaptive limit for each host. It needs `mtaio-http`.
//
// With `upstreams`, retries can keep all hosts overloaded. These limits end such an overload, but
// they can reject a burst.

use std::time::Duration;

use mtaio::limit::{Adaptation, AdaptiveConcurrency};
use mtaio::{ConfigError, Runtime, policy::Endpoints};
use mtaio_http::{ClientLayer, client::BaseUrl};

fn layer(rt: &impl Runtime, urls: Vec<BaseUrl>) -> Result<ClientLayer, ConfigError> {
    let hosts = Endpoints::in_order(urls)
        .configure(|url, host| {
            let limit = AdaptiveConcurrency::new(host.runtime(), Adaptation::new())?;
            let limit = limit.max_wait(Duration::from_millis(500))?;
            Ok(host.name(url.authority()).concurrency_limit(&limit))
        })
        .max_wait(Duration::from_millis(200))
        .timeout(Duration::from_secs(1))
        .build(rt)?;
    Ok(ClientLayer::new(rt)?.upstream_endpoints(&hosts))
}
