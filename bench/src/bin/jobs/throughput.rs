//! Plain jobs on each store, pushed individually and then run.

use mtaio_bench::plain_load::push_and_run;

use crate::load::per_second;
use crate::store::{Kind, Store};
use crate::table::Row;
use crate::{Options, Outcome};

pub(crate) async fn plain(options: &Options, kind: Kind) -> Outcome<Vec<Row>> {
    let store = Store::start(kind).await?;
    let work = async || push_and_run(&store.queue, kind.jobs()).await.map(|()| kind.jobs());
    let [costs] = options.rounds(async |_| store.measure(work()).await).await?;
    Ok(vec![Row::new("jobs per second", per_second(&costs))])
}
