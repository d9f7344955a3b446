//! Registers the collector of a pipeline.

use std::sync::Arc;

use super::collector::CollectorId;
use super::run_totals::{IN_FLIGHT, PipelineCollector};
use crate::config::ConfigError;
use crate::monitor::metrics::labels::Labels;
use crate::monitor::metrics::registry::Registry;
use crate::pipeline::Pipeline;
use crate::pipeline::meter::Watched;
use crate::sync::lock;

impl Registry {
    /// Exports the counters of a pipeline while it runs, with a `name="<name>"` label.
    ///
    /// From now on, it counts every `run`, `serve` and `process` of the pipeline and its clones. A
    /// run updates the metrics whenever it waits or yields, and counts as cancelled if it is
    /// dropped. The registry doesn't keep the pipeline alive.
    ///
    /// Once the pipeline and its clones are dropped, you can watch a new pipeline under the same
    /// name, as when a supervised task restarts. The new pipeline takes over the counters and the
    /// [`CollectorId`].
    ///
    /// # Errors
    ///
    /// The same as [`watch`](Self::watch), in particular if a pipeline that still exists has this name.
    ///
    /// # Examples
    ///
    /// ```
    /// use futures::stream;
    /// use mtaio::monitor::Registry;
    /// use mtaio::pipeline::pipeline;
    /// use mtaio_tokio::Tokio;
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let registry = Registry::new();
    ///     let orders = pipeline::<std::io::Error>().filter(|cents: &u32| *cents > 0).build()?;
    ///     registry.watch_pipeline("orders", &orders)?;
    ///
    ///     let report = orders.run(&Tokio::current()?, stream::iter([250, 0, 990])).await.into_result()?;
    ///     assert_eq!(report.delivered, 2);
    ///     assert!(registry.render().contains(r#"mtaio_pipeline_items_total{name="orders",outcome="delivered"} 2"#));
    ///     Ok(())
    /// }
    /// ```
    pub fn watch_pipeline<In, Out, E, C: ?Sized, A>(
        &self,
        name: &str,
        pipeline: &Pipeline<In, Out, E, C, A>,
    ) -> Result<CollectorId, ConfigError> {
        self.watch_totals(name, pipeline.watch())
    }

    fn watch_totals(&self, name: &str, pipeline: Watched) -> Result<CollectorId, ConfigError> {
        let labels = Labels::new(&[("name", name)])?;
        let collectors = lock(&self.0.collectors);
        if let Some(id) = collectors.owner(IN_FLIGHT, &labels)
            && collectors.pipelines.get(id.0).is_some_and(|known| known.hand_over(&pipeline))
        {
            return Ok(id);
        }
        drop(collectors);

        let collector = Arc::new(PipelineCollector::new(name, pipeline));
        let id = self.register_as(name, Arc::clone(&collector))?;
        lock(&self.0.collectors).pipelines.insert_at(id.0, collector);
        Ok(id)
    }
}
