// Shares one access token among all requests. A request in the last fifth of the token's lifetime
// renews the token in the background.
//
// After a 401 response, the program invalidates the token by its tag, a label on the cache entry.
// The tag is the token's secret, so a newer token has a different tag. A late 401 for the old token
// therefore can't remove the newer token, even while that token is being fetched.

use std::time::{Duration, SystemTime};

use mtaio::error::FlattenErr;
use mtaio::{ConfigError, Runtime, TtlCache};

#[derive(Clone)]
struct Token {
    secret: String,
    use_until: SystemTime,
}

type Tokens = TtlCache<(), Token>;

fn tokens(rt: &impl Runtime) -> Result<Tokens, ConfigError> {
    let clock = rt.clone();
    let cache = TtlCache::<(), Token>::builder(1)
        .ttl_of(move |_, token| {
            Some(token.use_until.duration_since(clock.wall_clock()).unwrap_or_default())
        })
        .refresh_ahead(0.8)
        .tags_of(|_, token| [token.secret.clone()])
        .finish_loads_within(Duration::from_secs(5))
        .error_ttl(Duration::from_secs(1)); // The delay after a failed fetch.
    cache.build(rt)
}

async fn current(rt: &impl Runtime, tokens: &Tokens) -> anyhow::Result<String> {
    // Unlike a TTL, this clock keeps running while the machine is suspended.
    let now = rt.wall_clock();
    if let Some(expired) = tokens.get(&()).filter(|token| token.use_until <= now) {
        tokens.invalidate_tag(&expired.secret);
    }
    let load = async move || {
        let (secret, lifetime) = fetch_token().await?;
        // So that it doesn't expire during a request.
        let margin = Duration::from_mins(5).min(lifetime / 2);
        anyhow::Ok(Token { secret, use_until: now + lifetime - margin })
    };
    Ok(tokens.get_or_refresh(&(), load).await.flatten_err()?.secret)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = mtaio_tokio::Tokio::current()?;
    let tokens = tokens(&rt)?;

    let secret = current(&rt, &tokens).await?;
    tokens.invalidate_tag(&secret); // Do this after a 401, and then retry the request once.
    current(&rt, &tokens).await?;
    assert_eq!(tokens.stats().loads, 2);
    Ok(())
}

async fn fetch_token() -> anyhow::Result<(String, Duration)> {
    Ok(("secret".to_owned(), Duration::from_hours(1))) // Your identity provider.
}
