use std::assert_matches;

use futures_util::StreamExt;
use mtaio::observable::{Observable, ObservableMap};
use mtaio_threads::{check, on_threads, race};

#[test]
fn a_watcher_sees_the_result_of_all_updates() {
    check(async |_| {
        let value = Observable::new(0);
        let mut watch = value.watch();

        race!(
            on_threads([(); 2], async |()| value.update(|count| *count += 1)),
            while *watch.changed().await.unwrap() < 2 {},
        );
        Ok(())
    });
}

#[test]
fn a_derived_value_ends_with_the_last_values_of_its_sources() {
    check(async |_| {
        let a = Observable::new(0);
        let b = Observable::new(0);
        let writes = [(a.clone(), 1), (b.clone(), 2)];

        race!(on_threads(writes, async |(source, n)| source.set(n)), {
            let sum = a.zip(&b, |a, b| a + b);
            drop((a, b));
            sum.watch().count().await;
            assert_eq!(sum.get(), 3);
        });
        Ok(())
    });
}

#[test]
fn clear_removes_all_of_a_transaction_or_nothing() {
    check(async |_| {
        let map = ObservableMap::new();
        map.insert("host", 0);
        let mut transaction = map.transaction();
        transaction.insert("host", 1).insert("port", 1);

        race!(transaction.commit(), map.clear());
        assert_matches!(map.len(), 0 | 2, "half of the transaction is left: {map:?}");
        Ok(())
    });
}
