//! The guide's recipe for an access token, with its settings.

use std::sync::Arc;

use futures::future::join_all;
use mtaio::cache::TtlCache;
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::ms;

use super::loading::Origin;

async fn a_token_is_renewed_without_a_wait_and_replaced_once<R: Runtime>(rt: R) {
    let tokens = TtlCache::<(), u32>::builder(1)
        .ttl_of(|_, _| Some(ms(100_000)))
        .refresh_ahead(0.8)
        .tags_of(|_, token| [token.to_string()])
        .finish_loads_within(ms(5_000))
        .error_ttl(ms(1_000));
    let tokens = Arc::new(tokens.build(&rt).expect("valid settings"));
    let origin = Origin::default();
    let token = async || {
        let rt = rt.clone();
        let origin = origin.clone();
        let fetch = async move || {
            let token = origin.next();
            // The first renewal hangs.
            rt.sleep(ms(if token == 2 { 1_000_000 } else { 900 })).await;
            Ok::<_, &str>(token)
        };
        tokens.get_or_refresh(&(), fetch).await.expect("there should be a token")
    };

    assert_eq!(token().await, 1);
    for _ in 0..120 {
        rt.sleep(ms(1_000)).await;
        token().await;
    }
    assert_eq!((token().await, tokens.stats().misses), (3, 1));

    // The rejections arrive before, during and after the next fetch.
    let retries = (0..10).map(async |number| {
        rt.sleep(ms(200 * number)).await;
        tokens.invalidate_tag("3");
        token().await
    });
    assert_eq!(join_all(retries).await, [4; 10]);
    assert_eq!(origin.loads(), 4);
}

mtaio_test::in_virtual_time!(seeds = 5; a_token_is_renewed_without_a_wait_and_replaced_once);
