use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::metrics::Temporality;
use opentelemetry_sdk::metrics::data::{AggregatedMetrics, MetricData, ResourceMetrics};
use opentelemetry_sdk::metrics::exporter::PushMetricExporter;

/// Keeps the last export: each series with its value as text. The doctests use it too.
#[derive(Clone, Default)]
pub(crate) struct TextExporter(pub(crate) Arc<Mutex<BTreeMap<String, String>>>);

impl TextExporter {
    pub(crate) fn get(&self, series: &str) -> Option<String> {
        self.0.lock().unwrap().get(series).cloned()
    }
}

fn labels<'a>(attributes: impl Iterator<Item = &'a KeyValue>) -> String {
    let pairs: Vec<_> = attributes.map(|pair| format!("{}={}", pair.key, pair.value)).collect();
    format!("{{{}}}", pairs.join(","))
}

impl PushMetricExporter for TextExporter {
    async fn export(&self, metrics: &ResourceMetrics) -> OTelSdkResult {
        let mut series = self.0.lock().unwrap();
        series.clear();
        for metric in metrics.scope_metrics().flat_map(|scope| scope.metrics()) {
            let name = metric.name();
            let AggregatedMetrics::F64(data) = metric.data() else { panic!("{metric:?}") };
            let mut add = |labels: String, value: String| {
                series.insert(format!("{name}{labels}"), value + metric.unit());
            };
            match data {
                MetricData::Gauge(gauge) => gauge.data_points().for_each(|point| {
                    add(labels(point.attributes()), format!("gauge {}", point.value()));
                }),
                MetricData::Sum(sum) => sum.data_points().for_each(|point| {
                    assert!(sum.is_monotonic());
                    add(labels(point.attributes()), format!("counter {}", point.value()));
                }),
                MetricData::Histogram(histogram) => histogram.data_points().for_each(|point| {
                    let buckets = point.bounds().zip(point.bucket_counts()).collect::<Vec<_>>();
                    let text = format!("{} in {}, {buckets:?}", point.sum(), point.count());
                    add(labels(point.attributes()), text);
                }),
                other => panic!("{other:?}"),
            }
        }
        Ok(())
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }

    fn temporality(&self) -> Temporality {
        Temporality::Cumulative
    }
}
