//! Updates that are saved in a group per document.

use futures::stream;
use mtaio_tokio::Tokio;

use crate::support::{Service, finish};

recipe!("examples/recipes/stream_idle_groups.rs", save);

const DATABASE: Service = Service("database");

async fn save(id: u64, _text: String) -> anyhow::Result<()> {
    DATABASE.call(id).await
}

#[tokio::test(start_paused = true)]
async fn a_save_that_hangs_is_an_error_and_a_rerun_saves_every_update() {
    let rt = Tokio::current().unwrap();
    let updates = || stream::iter((0..100).map(|number| (number % 2, number.to_string())));
    DATABASE.hang_once();
    let error = finish(save_all(&rt, updates())).await.unwrap_err();
    assert!(error.is::<mtaio::time::Elapsed>(), "{error}");

    DATABASE.reset();
    finish(save_all(&rt, updates())).await.unwrap();
    assert_eq!(DATABASE.succeeded().len(), 100);
}
