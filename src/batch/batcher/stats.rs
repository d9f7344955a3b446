/// Counters for a [`Batcher`](super::Batcher).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BatcherStats {
    /// Calls of the batch function.
    pub batches: u64,
    /// The total number of inputs in all batches.
    pub inputs: u64,
    /// The size of the largest batch.
    pub largest: u64,
    /// Batches in which every input failed, including those that timed out or panicked.
    pub failed: u64,
    /// Batches that exceeded the [`timeout`](super::BatcherBuilder::timeout).
    pub timed_out: u64,
    /// Only a batcher with a timeout exports `timed_out` as a metric.
    pub(crate) has_timeout: bool,
}

impl BatcherStats {
    /// Returns the average batch size, or 0 before the first batch.
    pub fn mean_size(&self) -> f64 {
        self.inputs as f64 / self.batches.max(1) as f64
    }
}
