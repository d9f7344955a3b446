//! The future of a plain closure can't borrow its parameter.

use mtaio::EventEmitter;

fn listen(events: &EventEmitter) {
    events.named::<String>("saved").on(|name: &String| async move { println!("{name}") });
}

fn main() {}
