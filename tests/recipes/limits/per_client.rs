//! A client that asks for too many password resets.

use mtaio_tokio::StrictTokio;
use tokio::time::sleep;

use crate::support::MINUTE;

recipe!("examples/recipes/limit_per_client.rs");

#[tokio::test(start_paused = true)]
async fn the_program_rejects_the_third_request() {
    main().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_flood_affects_neither_other_clients_nor_the_next_hour() {
    let resets = password_resets(&StrictTokio).unwrap();
    for expected in [2, 1, 1] {
        assert_eq!((0..1_000).filter(|_| resets.try_acquire("ada").is_ok()).count(), expected);
        resets.try_acquire("bob").unwrap();

        let wait = resets.try_acquire("ada").unwrap_err().retry_after().unwrap();
        assert_eq!(wait, 60 * MINUTE);
        sleep(wait).await;
    }
}
