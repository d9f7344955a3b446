//! The client with two providers.

use std::cell::Cell;

use mtaio_tokio::StrictTokio;
use tokio::time::Instant;

use crate::support::streams::{End, Reply};
use crate::support::{Fault, SECOND, Service, finish};

recipe!("docs/http/streaming.md#usage", chat);

const PRIMARY: Service = Service("primary.example");
const BACKUP: Service = Service("backup.example");

thread_local!(static END: Cell<End> = const { Cell::new(End::Whole) });

async fn chat(host: &'static str) -> anyhow::Result<impl Stream<Item = anyhow::Result<String>>> {
    Service(host).call(0).await?;
    Ok(Reply { bytes: 0, ..Reply::lasting(70, END.get()) }.stream(&StrictTokio))
}

#[tokio::test(start_paused = true)]
async fn it_fails_over_before_the_first_chunk_unless_the_error_is_permanent() {
    for (fault, fails_over) in [(Fault::Fail, true), (Fault::Hang, true), (Fault::Reject, false)] {
        BACKUP.reset();
        PRIMARY.start_incident(fault);
        assert_eq!(finish(main()).await.is_ok(), fails_over, "{fault:?}");
        assert_eq!(BACKUP.called().len(), usize::from(fails_over), "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_reply_that_breaks_or_stalls_late_is_an_error_and_is_not_sent_again() {
    for (end, seconds) in [(End::Breaks, 70), (End::Stalls, 80)] {
        END.set(end);
        let start = Instant::now();
        finish(main()).await.unwrap_err();
        assert_eq!(start.elapsed(), seconds * SECOND);
    }
    assert_eq!((PRIMARY.called().len(), BACKUP.called().len()), (2, 0));
}
