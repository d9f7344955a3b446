//! Pipelines whose calls take random times.

use futures::channel::mpsc;
use futures::stream;
use mtaio::RuntimeExt;
use mtaio::pipeline::{Batch, Parallel, pipeline};

use super::world::{Table, World, ms, secs};

mistakes! {
    an_unordered_stage_is_expected_to_keep_the_order: Panicked after "should keep their order";
    a_stage_unwraps_and_the_test_waits_for_its_rows: Livelock after "the line should be a number";
    the_source_is_never_closed: Deadlock in "import";
    a_batch_is_expected_before_it_is_due: Panicked after "every row should be stored";
}

async fn an_unordered_stage_is_expected_to_keep_the_order(w: World) {
    let rt = w.rt.clone();
    let is_fixed = w.is_fixed;
    let enrich = async move |row: u32| {
        w.query().await;
        anyhow::Ok(row)
    };
    let import = pipeline::<anyhow::Error>();
    let source = stream::iter(0..8);
    let (rows, _) = if is_fixed {
        let import = import.map_async(Parallel::ordered(4), enrich).build().unwrap();
        import.run(&rt, source).collect().await
    } else {
        let import = import.map_async(Parallel::unordered(4), enrich).build().unwrap();
        import.run(&rt, source).collect().await
    };
    assert!(rows.is_sorted(), "the rows should keep their order");
}

async fn a_stage_unwraps_and_the_test_waits_for_its_rows(w: World) {
    let rows = Table::default();
    let store = {
        let w = w.clone();
        let rows = rows.clone();
        async move |line: &'static str| {
            w.query().await;
            let number = line.parse::<u32>();
            if !(w.is_fixed && number.is_err()) {
                rows.insert(number.expect("the line should be a number"));
            }
            anyhow::Ok(())
        }
    };
    let rt = w.rt.clone();
    let _import = w.rt.spawn_named("import", async move {
        let import = pipeline::<anyhow::Error>().then(store).build().unwrap();
        import.run(&rt, stream::iter(["3", "x", "5"])).await
    });

    while rows.len() < 2 {
        w.rt.sleep(secs(1)).await;
    }
}

/// Stores the rows in batches of ten, and an incomplete batch after a second.
async fn import(w: World, source: mpsc::UnboundedReceiver<u32>, rows: Table) {
    let rt = w.rt.clone();
    let store = async move |batch: Vec<u32>| {
        w.query().await;
        batch.iter().for_each(|row| rows.insert(row));
        anyhow::Ok(())
    };
    let batch = Batch::size(10).within(secs(1));
    let import = pipeline::<anyhow::Error>().batch(batch, store).build().unwrap();
    assert!(import.run(&rt, source).await.is_complete());
}

async fn the_source_is_never_closed(w: World) {
    let (sender, source) = mpsc::unbounded();
    let import = w.rt.spawn_named("import", import(w.clone(), source, Table::default()));
    (0..25).for_each(|row| sender.unbounded_send(row).unwrap());
    if w.is_fixed {
        sender.close_channel();
    }
    import.await.unwrap();
}

async fn a_batch_is_expected_before_it_is_due(w: World) {
    let rows = Table::default();
    let (sender, source) = mpsc::unbounded();
    let _import = w.rt.spawn_named("import", import(w.clone(), source, rows.clone()));
    (0..25).for_each(|row| sender.unbounded_send(row).unwrap());
    w.rt.sleep(if w.is_fixed { secs(2) } else { ms(500) }).await;
    assert_eq!(rows.len(), 25, "every row should be stored");
}
