//! A watch that owns its derived value.

use std::panic::{RefUnwindSafe, UnwindSafe};

use futures::FutureExt;
use mtaio::observable::{Observable, Watch};
use mtaio_test::Held;

#[test]
fn it_follows_the_source_and_ends_with_it() {
    let source = Observable::new(1);
    let mut watch = source.map(|n| n * 2).then(|n| n + 1).into_watch();
    assert_eq!(watch.changed().now_or_never(), None);

    source.set(5);
    drop(source);
    assert_eq!(watch.changed().now_or_never(), Some(Some(11.into())));
    assert_eq!(watch.changed().now_or_never(), Some(None));
}

#[test]
fn the_last_clone_releases_the_derived_value() {
    let (held, is_dropped) = Held::new();
    let source = Observable::new(1);
    let doubled = source.map(move |n| {
        let _held = &held;
        n * 2
    });
    let watch = doubled.into_watch();
    let mut clone = watch.clone();

    drop(watch);
    source.set(2);
    assert_eq!(*clone.latest(), 4);

    drop(clone);
    assert!(is_dropped());
}

const _: () = {
    const fn has_auto_traits<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe>() {}
    has_auto_traits::<Watch<u32>>();
};
