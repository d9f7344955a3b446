//! A loop that reconnects forever.

use std::cell::Cell;

use tokio::time::sleep;

use super::{ms, rt};
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/retry_reconnect.rs", connect, receive);

const SERVER: Service = Service("server");
const FEED: Service = Service("feed");

thread_local!(static HAS_GREETED: Cell<bool> = const { Cell::new(false) });

async fn connect() -> anyhow::Result<Connection> {
    HAS_GREETED.set(false);
    SERVER.call(0).await.map(|()| Connection)
}

/// After its greeting, a healthy feed has a message every 10 s.
async fn receive(_connection: &mut Connection) -> anyhow::Result<String> {
    if !HAS_GREETED.replace(true) {
        return Ok("hello".to_owned());
    }

    FEED.call(0).await?;
    sleep(10 * SECOND).await;
    Ok("message".to_owned())
}

#[tokio::test(start_paused = true)]
async fn it_backs_off_during_each_outage_and_resumes_after_it() {
    let _feed = rt().spawn(stay_connected(rt()));
    for (service, fault) in
        [(SERVER, Fault::Fail), (SERVER, Fault::Hang), (FEED, Fault::Fail), (FEED, Fault::Hang)]
    {
        let before = SERVER.called().len();
        FEED.start_incident(Fault::Fail);
        service.start_incident(fault);
        sleep(10 * MINUTE).await;
        let connects = SERVER.called().len() - before;
        assert!((4..30).contains(&connects), "{} {fault:?}: {connects} connects", service.0);

        let before = FEED.succeeded().len();
        SERVER.recover();
        FEED.recover();
        sleep(4 * MINUTE).await;
        assert!(FEED.succeeded().len() > before + 5, "{} {fault:?}", service.0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_on_a_stable_connection_resets_the_backoff() {
    SERVER.inject(Fault::Fail, 1..=8);
    FEED.inject(Fault::Fail, 2..=2);
    let _feed = rt().spawn(stay_connected(rt()));
    finish(async {
        while FEED.called().len() < 2 {
            sleep(ms(100)).await;
        }
    })
    .await;

    sleep(2 * SECOND).await;
    assert_eq!(SERVER.succeeded().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn it_stops_with_its_task() {
    SERVER.start_incident(Fault::Fail);
    finish(main()).await.unwrap();
    sleep(10 * MINUTE).await;
    assert_eq!(SERVER.called().len(), 1);
}
