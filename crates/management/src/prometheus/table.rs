//! Tables of metrics. Each kind of object has a table whose rows are [`Metric`]s, in output order.
//! `Exposition::add_table` writes a table for one object, and `Scope::write` for many.

use super::exposition::MetricType;

/// A metric family of objects of type `T`, whose values have type `V`.
pub(super) struct Metric<T, V = u64> {
    pub(super) kind: MetricType,
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    pub(super) value: fn(&T) -> V,
}

impl<T, V> Metric<T, V> {
    pub(super) const fn new(
        kind: MetricType,
        name: &'static str,
        value: fn(&T) -> V,
        help: &'static str,
    ) -> Self {
        Self {
            kind,
            name,
            help,
            value,
        }
    }
}

pub(super) const fn gauge<T, V>(
    name: &'static str,
    value: fn(&T) -> V,
    help: &'static str,
) -> Metric<T, V> {
    Metric::new(MetricType::Gauge, name, value, help)
}

pub(super) const fn counter<T, V>(
    name: &'static str,
    value: fn(&T) -> V,
    help: &'static str,
) -> Metric<T, V> {
    Metric::new(MetricType::Counter, name, value, help)
}
