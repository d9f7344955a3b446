//! A handler takes its event by value, although all handlers share it.

use mtaio::EventEmitter;

fn listen(events: &EventEmitter) {
    events.named::<String>("saved").on(async |name: String| println!("{name}"));
    events.named::<String>("saved").on(|name: String| async move { println!("{name}") });
}

fn main() {}
