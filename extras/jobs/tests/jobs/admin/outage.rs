//! The page in Chromium, on the morning after an outage.

use mtaio::time::Backoff;
use mtaio_jobs::admin::Admin;
use mtaio_jobs::{GiveUp, Job, JobQueue, JobState, MemoryStore, Overlap, Schedule};
use mtaio_smol::Smol;
use mtaio_test::browser::Browser;
use smol::block_on;

use super::input::point_and_click;
use super::page::{assert_fits, count, leave, resize};
use super::server::serve;
use super::{HOUR, queue};

const BUG: &str = "can't render the template <b>invoice</b>: missing field `total`";

struct Shop {
    admin: Admin,
    mails: JobQueue<u32>,
    webhooks: JobQueue<u32>,
    _digest: Schedule,
}

/// Has 33 queues. One is full of 5,000 dead mails, of which the first 40 have died of a bug.
async fn open_shop() -> Shop {
    let rt = Smol::global();
    let mails = JobQueue::builder("mails").max_dead(5_000).lease(HOUR);
    let mails = mails.build(&rt, MemoryStore::new()).unwrap();
    let numbers: Vec<u32> = (0..5_000).collect();
    let pushes = numbers.iter().map(|number| mails.push(number).id(format!("mail-{number}")));
    mails.push_all(pushes).await.unwrap();
    let send = async |job: Job<u32>| {
        let outage =
            format!("can't send to user{}@example.com: status 503 Service Unavailable", *job);
        Err::<(), _>(GiveUp::new(if *job < 40 { BUG.to_owned() } else { outage }))
    };
    mails.run(40, send).until_idle().await.into_result().unwrap();

    let webhooks = JobQueue::builder("webhooks").backoff(Backoff::constant(HOUR));
    let webhooks = webhooks.build(&rt, MemoryStore::new()).unwrap();
    for number in 0..40 {
        webhooks.push(&number).id(format!("hook-{number}")).key(number).await.unwrap();
    }
    webhooks.push(&0).id("reminder").delay(720 * HOUR).await.unwrap();
    let deliver = async |_| Err::<(), _>("the receiver returned 502 Bad Gateway");
    for _ in 0..2 {
        webhooks.run_now("hook-0").await.unwrap();
        webhooks.run(4, deliver).until_idle().await.into_result().unwrap();
    }
    let digest = webhooks.schedule("0 7 29 2 *", "digest", |_| 0).time_zone("Europe/Berlin");

    let quiet = (1..=31).map(|number| queue(&rt, &format!("kind-{number}")));
    let admin =
        quiet.fold(Admin::builder().authorize(|_| true), |admin, queue| admin.queue(&queue));
    let admin = admin.queue(&webhooks).queue(&mails).allow_actions().build().unwrap();
    Shop { admin, mails, webhooks, _digest: digest.overlap(Overlap::Skip).start().unwrap() }
}

pub(super) fn an_outage_is_repaired(browser: &mut Browser) {
    let shop = block_on(open_shop());
    let (url, _server) = serve(shop.admin.clone());
    for (name, width, height) in [("outage_phone", 390, 1700), ("outage", 1280, 960)] {
        resize(browser, width, height);
        leave(browser);
        browser.open(&url);
        browser.wait_for_text(
            "#rejections",
            "mails rejects new jobs: the queue is full: 5000 dead jobs",
        );
        browser.wait_for_text("#errors", "can't send to *: status 503 Service Unavailable");
        browser.wait_for_text("#errors", BUG);
        browser.wait_for_text("#errors", "40 awaiting a retry");
        assert_eq!(browser.text("#queues tbody a"), "mails");
        assert_eq!(browser.text("#queues tbody tr:nth-child(2) a"), "webhooks");
        assert_eq!(count(browser, "b"), 0);
        assert_fits(browser, name);
    }
    only_the_mails_are_retried_in_two_clicks(browser, &shop);
    backoffs_are_ended(browser, &shop);
    leave(browser);
}

fn only_the_mails_are_retried_in_two_clicks(browser: &mut Browser, shop: &Shop) {
    point_and_click(browser, "#errors button", "Retry all 4,960");
    browser.wait_for_text("dialog", "Retry 4,960 jobs in mails?");
    assert_eq!(block_on(shop.mails.counts()).unwrap().dead, 5_000);
    assert_fits(browser, "outage_question");
    point_and_click(browser, "dialog button", "Retry");
    browser.wait_for_text("#bulk", "Requeued 4,960 jobs in mails.");
    browser.wait_for("document.querySelector('#rejections').hidden");
    let counts = block_on(shop.mails.counts()).unwrap();
    let bugs = block_on(shop.mails.select(JobState::Dead).error_contains(BUG).count()).unwrap();
    assert_eq!((counts.waiting, counts.dead, bugs), (4_960, 40, 40));
}

/// Holds back the next reply with the overview for 3 s, and waits until the page has it.
fn delay_one_overview(browser: &mut Browser) {
    browser.evaluate(
        "{
            const send = fetch;
            window.fetch = async (url, options) => {
                if (!url.endsWith('/overview')) return send(url, options);
                window.fetch = send;
                const response = await send(url, options);
                const data = await response.json();
                await new Promise(resolve => setTimeout(resolve, 3000));
                window.isDelivered = true;
                return { ok: response.ok, json: async () => data };
            };
        }",
    );
    browser.wait_for("window.isDelivered");
}

fn backoffs_are_ended(browser: &mut Browser, shop: &Shop) {
    browser.wait_for("document.querySelectorAll('#errors tbody tr').length === 2");
    point_and_click(browser, "#queues a", "Show all 33");
    browser.wait_for_text("#queues", "kind-31");
    browser.evaluate("location.hash = 'queue=webhooks&state=delayed&job=hook-0'");
    browser.wait_for_text("#job dl", "awaiting a retry");
    browser.wait_for_text("#schedules", "0 7 29 2 * Europe/Berlin");
    browser.wait_for_text("#errors", "Run all 40 now");
    assert_eq!(count(browser, "#job tbody tr"), 2);
    for (name, width, height) in [("backoff_phone", 390, 3200), ("backoff", 1280, 1600)] {
        resize(browser, width, height);
        assert_fits(browser, name);
    }
    point_and_click(browser, "#job button", "Run now");
    browser.wait_for("document.querySelector('#job dd')?.textContent === 'waiting'");

    point_and_click(browser, "#errors button", "Run all 39 now");
    browser.wait_for_text("dialog", "Run 39 delayed jobs in webhooks?");
    browser.evaluate("document.querySelector('#spread').value = '3600'");
    point_and_click(browser, "dialog button", "Run");
    browser.wait_for_text("#bulk", "Ending the delay of 39 jobs in webhooks: 1 done");
    assert_fits(browser, "backoff_progress");
    // A late reply makes the action seem newer than all later replies say.
    delay_one_overview(browser);
    point_and_click(browser, "#bulk button", "Stop");
    browser.wait_for_text("#bulk", "Then the action was stopped.");
    assert_eq!(block_on(shop.webhooks.counts()).unwrap().waiting, 2);

    point_and_click(browser, "#schedules button", "Trigger");
    point_and_click(browser, "dialog button", "Trigger");
    browser.wait_for_text("#schedules", "waiting");
    let reminder = block_on(shop.webhooks.status("reminder")).unwrap();
    assert!(reminder.due_in > Some(700 * HOUR));
}
