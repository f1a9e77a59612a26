//! Builds a scrape from values that are counted elsewhere. Label values are `'static`, which keeps
//! the number of series independent of the data.

use prometheus::TextEncoder;
use prometheus::proto::{Bucket, LabelPair, Metric, MetricFamily, MetricType};
use sql::monitoring::{BUCKET_MICROS, Histogram};

/// The metric families of one scrape.
#[derive(Default)]
pub(super) struct Exposition(Vec<MetricFamily>);

/// A family to which series can be added.
pub(super) struct Family<'e>(&'e mut MetricFamily);

impl Exposition {
    /// Adds a counter if the name ends in `_total`, otherwise a gauge.
    pub(super) fn add(&mut self, name: &str, help: &str) -> Family<'_> {
        let mut family = MetricFamily::default();
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        let is_counter = name.ends_with("_total");
        family.set_field_type(if is_counter { MetricType::COUNTER } else { MetricType::GAUGE });
        self.0.push(family);
        Family(self.0.last_mut().expect("a family was just added"))
    }

    /// Adds families without labels, each from its name, value and help text.
    pub(super) fn add_all(&mut self, families: &[(&str, u64, &str)]) {
        for (name, value, help) in families {
            self.add(name, help).value(&[], *value as f64);
        }
    }

    /// Encodes the families that have a series.
    pub(super) fn finish(mut self) -> Result<String, String> {
        self.0.retain(|family| !family.get_metric().is_empty());
        TextEncoder::new().encode_to_string(&self.0).map_err(|error| error.to_string())
    }
}

impl Family<'_> {
    pub(super) fn value(&mut self, labels: &[(&str, &'static str)], value: f64) {
        self.dynamic_value(labels, value);
    }

    /// Adds a series whose labels are not fixed. The caller bounds their number, and they are public.
    pub(super) fn dynamic_value(&mut self, labels: &[(&str, &str)], value: f64) {
        let mut metric = labelled(labels);
        match self.0.get_field_type() {
            MetricType::COUNTER => metric.mut_counter().set_value(value),
            _ => metric.mut_gauge().set_value(value),
        }
        self.0.mut_metric().push(metric);
    }

    /// Adds a series for each value of one label.
    pub(super) fn by(&mut self, label: &str, values: &[(&'static str, u64)]) {
        for (name, value) in values {
            self.value(&[(label, *name)], *value as f64);
        }
    }

    /// Makes the family a histogram of seconds, and adds one.
    pub(super) fn histogram(&mut self, labels: &[(&str, &'static str)], source: &Histogram) {
        self.0.set_field_type(MetricType::HISTOGRAM);
        let mut metric = labelled(labels);
        let mut total = 0;
        let histogram = metric.mut_histogram();
        for (bound, count) in BUCKET_MICROS.into_iter().zip(source.buckets) {
            total += count;
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(bound as f64 / 1e6);
            bucket.set_cumulative_count(total);
            histogram.mut_bucket().push(bucket);
        }
        histogram.set_sample_count(source.count());
        histogram.set_sample_sum(source.sum_micros as f64 / 1e6);
        self.0.mut_metric().push(metric);
    }
}

fn labelled(labels: &[(&str, &str)]) -> Metric {
    let mut metric = Metric::default();
    for (name, value) in labels {
        let mut pair = LabelPair::default();
        pair.set_name((*name).to_owned());
        pair.set_value((*value).to_owned());
        metric.mut_label().push(pair);
    }
    metric
}
