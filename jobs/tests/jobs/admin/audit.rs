//! The log of actions.

use std::fmt::Debug;
use std::sync::mpsc::{Sender, channel};

use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

use super::stores::Outage;
use super::{HOUR, admin_of, give_up_on_all, post, queue};
use crate::subscriber::set_subscriber;

/// Sends the values of each action's event, without its message.
struct Actions(Sender<String>);

impl Subscriber for Actions {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.fields().field("action").is_some()
    }

    fn event(&self, event: &Event<'_>) {
        let mut values = Vec::new();
        event.record(&mut |_: &Field, value: &dyn Debug| values.push(format!("{value:?}")));
        self.0.send(values[1..].join("|").replace('"', "")).unwrap();
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[test]
fn every_action_is_logged_with_its_filter_and_count() {
    let (sender, lines) = channel();
    let _guard = set_subscriber(Actions(sender));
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
        lines.try_iter().collect::<Vec<_>>(),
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
