//! The ambient deadline, without a runtime.

use std::panic::{AssertUnwindSafe, catch_unwind};

use mtaio_runtime::{Ambient, Instant};

#[test]
fn the_earlier_deadline_wins() {
    let [early, late] = [1, 2].map(Instant::from_nanos);
    let deadline = |a, b| Ambient::empty().with_deadline(a).with_deadline(b).deadline();
    assert_eq!(deadline(early, late), Some(early));
    assert_eq!(deadline(late, early), Some(early));
    assert_eq!(deadline(late, Instant::MAX), Some(late));
    assert_eq!(deadline(Instant::MAX, Instant::MAX), None);
}

#[test]
fn the_outer_deadline_is_restored_after_a_panic() {
    let ambient = Ambient::empty().with_deadline(Instant::from_nanos(7));
    let caught = catch_unwind(AssertUnwindSafe(|| ambient.enter(|| panic!("on purpose"))));
    assert!(caught.is_err());
    assert_eq!(Ambient::current().deadline(), None);
}
