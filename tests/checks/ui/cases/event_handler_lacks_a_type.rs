//! A handler's parameter has no type, so the compiler doesn't see that it is a reference.

use mtaio::EventEmitter;

fn listen(events: &EventEmitter) {
    events.named::<String>("saved").on(async |name| println!("{name}"));
}

fn main() {}
