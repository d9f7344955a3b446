//! Filters a help desk's events for urgent tickets, transforms those into pages, and pipes them to
//! the on-call team's emitter.
//!
//! ```text
//! cargo run --example event_views -- --runtime smol
//! ```

mod common;

use anyhow::ensure;
use mtaio::event::Event;
use mtaio::{EventEmitter, Runtime};

struct TicketOpened {
    id: u32,
    subject: &'static str,
    is_urgent: bool,
}

impl Event for TicketOpened {
    const NAME: &'static str = "ticket.opened";
}

struct Page {
    text: String,
}

impl Event for Page {
    const NAME: &'static str = "page";
}

/// Handlers run in the task that emits, so events don't need the runtime.
async fn run(_rt: impl Runtime) -> anyhow::Result<()> {
    let help_desk = EventEmitter::new();
    help_desk.on(async |ticket: &TicketOpened| {
        println!("ticket #{} opened: {}", ticket.id, ticket.subject);
    });

    let on_call = EventEmitter::new();
    on_call.on(async |page: &Page| println!("  paging the on-call engineer: {}", page.text));

    help_desk
        .of::<TicketOpened>()
        .filter(|ticket| ticket.is_urgent)
        .map(|ticket| Page { text: format!("ticket #{} is urgent", ticket.id) })
        .pipe(&on_call);

    for ticket in [
        TicketOpened { id: 1, subject: "Typo on the pricing page", is_urgent: false },
        TicketOpened { id: 2, subject: "Checkout is down", is_urgent: true },
        TicketOpened { id: 3, subject: "Please add a dark mode", is_urgent: false },
    ] {
        // The report also covers the handlers behind the pipe.
        let report = help_desk.emit(ticket).await;
        ensure!(report.is_ok(), "a handler failed: {:?}", report.failures);
    }
    Ok(())
}

fn main() -> anyhow::Result<()> {
    common::block_on(run)
}
