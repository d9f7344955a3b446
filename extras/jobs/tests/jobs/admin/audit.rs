//! The log of actions.

use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;
use mtaio_test::log::{Record, Recorder, set_subscriber};

use super::stores::Outage;
use super::{HOUR, admin_of, give_up_on_all, post, queue};

/// The values of an action's event, without its message.
fn values(event: &Record) -> String {
    let values: Vec<_> = event.fields[1..].iter().map(|(_, value)| value.as_str()).collect();
    values.join("|").replace('"', "")
}

#[test]
fn every_action_is_logged_with_its_filter_and_count() {
    let log = Recorder::new(|metadata| metadata.fields().field("action").is_some());
    let _guard = set_subscriber(log.clone());
    Sim::run(0, async |rt| {
        let mails = queue(&rt, "mails");
        for id in ["1", "2", "3"] {
            mails.push(&"no route".to_owned()).id(id).await.unwrap();
        }
        give_up_on_all(&mails).await;
        let hanging = Outage::Hanging.queue(&rt, "hanging");
        let admin = admin_of(&mails).queue(&hanging).allow_actions().build().unwrap();
        for path in [
            "mails/pause?token=secret",
            "mails/groups/a%0Ab/resume",
            "mails/jobs/1/retry",
            "mails/jobs/9/cancel",
            "hanging/pause",
            "mails/bulk/repair?error_pattern=no+route",
            "mails/bulk/remove?state=waiting&spread_over=60",
            "mails/bulk/stop",
        ] {
            post(&admin, &format!("/queues/{path}")).await;
        }
        rt.sleep(HOUR).await;
    });
    assert_eq!(
        log.events().iter().map(values).collect::<Vec<_>>(),
        [
            "mails|pause||1|finished",
            r"mails|resume|group=a\nb|0|finished",
            "mails|retry|id=1|1|finished",
            r"mails|cancel|id=9|0|failed|no such job: \9\",
            "hanging|pause||0|interrupted",
            "mails|repair|error_pattern=no route",
            "mails|repair|error_pattern=no route|2|finished",
            "mails|remove|state=waiting spread_over=60",
            "mails|stop||1|finished",
            "mails|remove|state=waiting spread_over=60|1|stopped",
        ]
    );
}
