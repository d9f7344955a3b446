// Forwards some of an emitter's events to another emitter. `of` returns a view of one type of
// event, and `filter` and `map` create new views. `emit` also waits for the handlers of the other
// emitter, and includes them in its report.

use mtaio::EventEmitter;
use mtaio::event::Event;

struct Ticket {
    id: u32,
    is_urgent: bool,
}
struct Page(String);

impl Event for Ticket {
    const NAME: &'static str = "ticket";
}

impl Event for Page {
    const NAME: &'static str = "page";
}

#[tokio::main]
async fn main() {
    let on_call = EventEmitter::new();
    on_call.on(async |page: &Page| println!("{}", page.0));

    let help_desk = EventEmitter::new();
    help_desk
        .of::<Ticket>()
        .filter(|ticket| ticket.is_urgent)
        .map(|ticket| Page(format!("ticket {} is urgent", ticket.id)))
        .pipe(&on_call);

    assert_eq!(help_desk.emit(Ticket { id: 1, is_urgent: false }).await.ran, 0);
    assert_eq!(help_desk.emit(Ticket { id: 2, is_urgent: true }).await.ran, 1);
}
