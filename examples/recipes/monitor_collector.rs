// Reports the metrics of your own component, and adds a panel and a problem to the live page. A
// `Collector` is called each time the registry is read, so keep it quick.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use mtaio::monitor::{Collection, Collector, Page, Problem, Registry, Section, Severity};
use mtaio_tokio::Tokio;

#[derive(Default)]
struct Mailer {
    sent: AtomicU64,
    bounced: AtomicU64,
}

// A title, the metric to plot, and the columns.
const MAILERS: Section = Section::new("Mailers", "mails_sent_total")
    .columns(&[("Sent", "mails_sent_total"), ("Bounced", "mails_bounced_total")]);

impl Collector for Mailer {
    fn collect(&self, metrics: &mut Collection) {
        let bounced = self.bounced.load(Relaxed);
        metrics.labelled("name", "mailer", |metrics| {
            metrics.section(&MAILERS, |metrics| {
                metrics.counter("mails_sent_total", "Mails sent.", &[], self.sent.load(Relaxed));
                metrics.counter("mails_bounced_total", "Mails that bounced.", &[], bounced);
            });
            metrics.problem(Problem::counted(Severity::Warning, "has bounces", bounced));
        });
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let registry = Registry::new();
    let mailer = Arc::new(Mailer::default());
    registry.register(Arc::clone(&mailer))?;
    let page = Page::new(&Tokio::current()?, "shop", &registry);

    mailer.bounced.fetch_add(3, Relaxed);
    assert!(registry.render().contains("mails_bounced_total{name=\"mailer\"} 3\n"));
    assert_eq!(page.problems()[0].to_string(), "mailer has bounces: 3");
    Ok(())
}
