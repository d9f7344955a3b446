//! Resources that are slow to open or close, in a scope whose caller can leave at any point.

use futures_util::FutureExt;
use mtaio::ResourceScope;

use crate::caller;
use crate::history::Guard;
use crate::service::Fault;
use crate::world::{Error, World, ms};

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let outer = scope(&w, "outer")?;
    let request = outer.run(async |outer| {
        acquire(&w, outer, 0).await?;
        if !w.flag("nested") {
            return work(&w, outer).await;
        }

        let inner = scope(&w, "inner")?.run_in(outer, async |inner| work(&w, inner).await);
        inner.await.into_result().map_err(|error| error.to_string().into())
    });

    let request = request.map(|outcome| match outcome.into_result() {
        Ok(()) => Ok(String::new()),
        Err(error) => Err(error.to_string().into()),
    });
    w.outcome("result", 0, &caller::wait(&w, request.boxed_local()).await);
    Ok(())
}

fn scope(w: &World, name: &'static str) -> Result<ResourceScope, Error> {
    let listener = w.clone();
    let scope = ResourceScope::new(w).on_abandoned(move |report| {
        listener.log("abandoned", format_args!("{name} {:?}", report.closed));
        report.close_errors.iter().for_each(|error| listener.log("close_error", error));
    });

    Ok(match w.time(&format!("{name}_close_within"), "none 200 3000") {
        Some(limit) => scope.close_within(limit)?,
        None => scope,
    })
}

async fn work(w: &World, scope: &ResourceScope) -> Result<(), Error> {
    for id in 1..=w.number("resources", "1 3") {
        // The body can also abandon a single resource, and carry on.
        let patience = ms(w.number("open_patience", "60000 60000 90"));
        w.give_up_after(patience, acquire(w, scope, id)).await.transpose()?;
    }

    w.call("body", 0).await?;
    Ok(())
}

async fn acquire(w: &World, scope: &ResourceScope, id: u64) -> Result<(), Error> {
    let name = format!("resource {id}");
    let opening = Resource::open(w.clone(), id);
    let resource = match w.choose("add", "with opening opening") {
        "with" => scope.add_with(name, opening.await?, Resource::close),
        _ => scope.add_opening(name, opening, Resource::close).await?,
    };

    if id == 1 && w.flag("closes_early") {
        w.outcome("closed_early", id, &resource.close().await);
    }
    Ok(())
}

struct Resource {
    w: World,
    id: u64,
    _guard: Guard,
}

impl Resource {
    async fn open(w: World, id: u64) -> Result<Self, Fault> {
        w.call("open", id).await?;
        Ok(Self { _guard: w.guard(format_args!("resource {id}")), w, id })
    }

    async fn close(self) -> Result<(), Fault> {
        self.w.call("close", self.id).await?;
        self.w.deliver("closed");
        Ok(())
    }
}
