//! Filters a help desk's events for urgent tickets, transforms those into pages, and pipes them to
//! the on-call team's emitter. A page that fails is reported, and doesn't affect other tickets.
//!
//! ```text
//! cargo run --example event_views -- --runtime smol
//! ```

mod common;

use std::time::Duration;

use mtaio::event::Event;
use mtaio::time::timeout;
use mtaio::{EventEmitter, Runtime, with_causes};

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

/// Stands in for the tickets that customers open.
fn incoming_tickets() -> Vec<TicketOpened> {
    vec![
        TicketOpened { id: 1, subject: "Typo on the pricing page", is_urgent: false },
        TicketOpened { id: 2, subject: "Checkout is down", is_urgent: true },
        TicketOpened { id: 3, subject: "Please add a dark mode", is_urgent: false },
    ]
}

/// Stands in for a request to your paging service.
async fn send_page(page: &Page) -> anyhow::Result<()> {
    println!("  paging the on-call engineer: {}", page.text);
    Ok(())
}

async fn run(rt: impl Runtime) -> anyhow::Result<()> {
    let help_desk = EventEmitter::new();
    help_desk.on(async |ticket: &TicketOpened| {
        println!("ticket #{} opened: {}", ticket.id, ticket.subject);
    });

    // Handlers run in the task that emits, so a page that hangs would hold up all later tickets.
    let on_call = EventEmitter::new();
    on_call.on(async move |page: &Page| {
        timeout(&rt, Duration::from_secs(10), send_page(page)).await?
    });

    help_desk
        .of::<TicketOpened>()
        .filter(|ticket| ticket.is_urgent)
        .map(|ticket| Page { text: format!("ticket #{} is urgent", ticket.id) })
        .pipe(&on_call);

    for ticket in incoming_tickets() {
        // The report also covers the handlers behind the pipe.
        for failure in &help_desk.emit(ticket).await.failures {
            println!("  a handler {}", with_causes(&failure.error));
        }
    }
    Ok(())
}

fn main() -> anyhow::Result<()> {
    common::block_on(run)
}
