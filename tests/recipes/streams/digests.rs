//! A digest of notices for each user.

use std::cell::RefCell;

use futures::StreamExt as _;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use mtaio::time::Deadline;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::support::{Capacity, Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/pipeline_digests.rs", send_mail, set_aside);

const MAIL: Service = Service("mail");
const DEAD_LETTERS: Service = Service("dead letters");

// The user and the size of each digest that was sent.
thread_local!(static SENT: RefCell<Vec<(u64, usize)>> = RefCell::default());

async fn send_mail(digest: &[Notice]) -> anyhow::Result<()> {
    let user = digest[0].user;
    assert!(digest.iter().all(|notice| notice.user == user));
    MAIL.call(user).await?;
    SENT.with_borrow_mut(|sent| sent.push((user, digest.len())));
    Ok(())
}

async fn set_aside(letter: &Letter<Vec<Notice>, anyhow::Error>) -> anyhow::Result<()> {
    DEAD_LETTERS.call(letter.item[0].user).await
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_source_sends_the_open_digests() {
    finish(main()).await.unwrap();
    assert_eq!(take_sent(), [(1, 2), (2, 1)]);
}

#[tokio::test(start_paused = true)]
async fn a_digest_goes_out_when_it_is_full_or_after_ten_minutes() {
    let (notices, _running) = start();
    notify(&notices, &[1; 51], 10);
    notify(&notices, &[2; 3], 40_000);
    sleep(9 * MINUTE).await;
    assert_eq!(take_sent(), [(1, 50), (2, 2)]);

    sleep(MINUTE + SECOND).await;
    assert_eq!(take_sent(), [(1, 1), (2, 1)]);
}

#[tokio::test(start_paused = true)]
async fn a_mail_that_hangs_or_fails_is_retried_and_delays_no_other_user() {
    let (notices, _running) = start();
    for fault in [Fault::Hang, Fault::Fail, Fault::Hang] {
        let next = MAIL.called().len() + 1;
        MAIL.inject(fault, next..=next);
        notify(&notices, &[1, 2, 1], 10);
        sleep(10 * MINUTE + SECOND).await;
        assert_eq!(take_sent(), [(2, 1)]);

        sleep(2 * MINUTE).await;
        assert_eq!(take_sent(), [(1, 2)]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_digest_that_cannot_be_sent_is_set_aside_and_later_ones_go_out() {
    let (notices, _running) = start();
    for (user, fault) in [(1, Fault::Reject), (2, Fault::Fail)] {
        MAIL.start_incident(fault);
        notify(&notices, &[user], 10);
        sleep(20 * MINUTE).await;

        MAIL.recover();
        notify(&notices, &[user], 10);
        sleep(11 * MINUTE).await;
        assert_eq!(take_sent(), [(user, 1)]);
    }
    assert_eq!(DEAD_LETTERS.succeeded(), [1, 2]);
    assert_eq!(MAIL.called().len(), 2 + 11, "a bad address should not be retried");
}

#[tokio::test(start_paused = true)]
async fn a_digest_that_cannot_be_set_aside_fails_the_run() {
    MAIL.start_incident(Fault::Reject);
    DEAD_LETTERS.start_incident(Fault::Fail);
    let (notices, running) = start();
    notify(&notices, &[1], 10);
    let error = format!("{:#}", finish(running).await.unwrap().unwrap_err());
    assert!(error.contains("dead letters is down"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn mail_continues_after_each_hang_of_the_dead_letter_table() {
    MAIL.poison(Fault::Fail, [1]);
    let (notices, _running) = start();
    for incidents in 1..=2 {
        DEAD_LETTERS.hang_once();
        notify(&notices, &[1, 2], 10);
        sleep(20 * MINUTE).await;
        assert_eq!(take_sent(), [(2, 1)]);
        assert_eq!(DEAD_LETTERS.succeeded().len(), incidents);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_an_inherited_deadline_stops_is_an_error() {
    let rt = Tokio::current().unwrap();
    let notices = stream::iter(0..3_000).then(async |user| {
        sleep(SECOND / 100).await;
        Notice { user: user % 10, text: String::new() }
    });
    let sending = Deadline::after(&rt, 5 * SECOND).attach(send_digests(rt.clone(), notices));
    let error = finish(sending).await.unwrap_err();
    assert!(error.to_string().contains("an inherited deadline stopped the run"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_mail_that_goes_out_after_its_timeout_is_sent_again() {
    MAIL.inject(Fault::CommitAfter(40 * SECOND), 1..=1);
    let (notices, _running) = start();
    notify(&notices, &[1], 10);
    sleep(12 * MINUTE).await;
    assert_eq!(MAIL.succeeded(), [1, 1], "the page warns of this");
}

#[tokio::test(start_paused = true)]
async fn no_mail_times_out_when_digests_are_due_at_twice_the_capacity() {
    let capacity = Capacity { concurrency: 2, latency: SECOND };
    MAIL.set_capacity(capacity);
    let (notices, _running) = start();
    for user in 0..240 {
        notify(&notices, &[user], 10);
        sleep(capacity.interval() / 2).await;
    }

    sleep(12 * MINUTE).await;
    assert_eq!((MAIL.called().len(), take_sent().len()), (240, 240));
}

fn start() -> (UnboundedSender<Notice>, JoinHandle<anyhow::Result<()>>) {
    let (notices, source) = unbounded();
    (notices, tokio::spawn(send_digests(Tokio::current().unwrap(), source)))
}

fn notify(notices: &UnboundedSender<Notice>, users: &[u64], bytes: usize) {
    for &user in users {
        notices.unbounded_send(Notice { user, text: "x".repeat(bytes) }).unwrap();
    }
}

fn take_sent() -> Vec<(u64, usize)> {
    let mut sent = SENT.take();
    sent.sort_unstable();
    sent
}
