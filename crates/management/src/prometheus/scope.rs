//! The scope of a scrape: which objects it covers, and whether their values are summed or reported
//! individually.

use broker_core::VhostName;

use super::exposition::{Exposition, Labels, MetricType};
use crate::name_filter::NameFilter;

/// How the values of many objects are reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Grouping {
    /// One sum over all objects.
    Aggregated,
    /// One sample per object.
    PerObject,
    /// One sample per object, for selected families, with the prefix `rabbitmq_detailed_`.
    Detailed,
}

/// The objects that a scrape covers.
pub(super) struct Scope {
    grouping: Grouping,
    vhosts: Vec<String>,
    queue: Option<NameFilter>,
}

impl Scope {
    pub(super) fn new(grouping: Grouping, vhosts: Vec<String>, queue: Option<NameFilter>) -> Self {
        Self {
            grouping,
            vhosts,
            queue,
        }
    }

    pub(super) fn everything(grouping: Grouping) -> Self {
        Self::new(grouping, Vec::new(), None)
    }

    pub(super) fn has_vhost(&self, vhost: &VhostName) -> bool {
        self.vhosts.is_empty() || self.vhosts.iter().any(|wanted| wanted == vhost.as_str())
    }

    pub(super) fn has_queue(&self, name: &str) -> bool {
        self.queue.as_ref().is_none_or(|regex| regex.matches(name))
    }

    /// Returns whether all objects are reported as one sum.
    pub(super) fn is_aggregated(&self) -> bool {
        self.grouping == Grouping::Aggregated && self.vhosts.is_empty()
    }

    pub(super) fn prefix(&self) -> &'static str {
        match self.grouping {
            Grouping::Aggregated | Grouping::PerObject => "rabbitmq_",
            Grouping::Detailed => "rabbitmq_detailed_",
        }
    }

    /// Writes one family for many objects. `of` returns an object's value.
    pub(super) fn write<T>(
        &self,
        out: &mut Exposition,
        kind: MetricType,
        name: &str,
        help: &str,
        objects: &[T],
        of: impl Fn(&T) -> u64,
    ) where
        T: Labelled,
    {
        self.write_with(out, (kind, name, help), objects, 0, of);
    }

    /// Like [`Scope::write`] for a counter. The aggregated sum includes `past`, the count of
    /// deleted objects.
    pub(super) fn write_counter<T: Labelled>(
        &self,
        out: &mut Exposition,
        name: &str,
        help: &str,
        objects: &[T],
        past: u64,
        of: impl Fn(&T) -> u64,
    ) {
        self.write_with(out, (MetricType::Counter, name, help), objects, past, of);
    }

    fn write_with<T: Labelled>(
        &self,
        out: &mut Exposition,
        (kind, name, help): (MetricType, &str, &str),
        objects: &[T],
        past: u64,
        of: impl Fn(&T) -> u64,
    ) {
        let name = format!("{}{name}", self.prefix());
        if self.grouping == Grouping::Aggregated {
            let sum: u64 = objects.iter().map(&of).sum();
            out.add(kind, &name, help, &[], past + sum);
            return;
        }
        for object in objects {
            object.with_labels(|labels| out.add(kind, &name, help, labels, of(object)));
        }
    }
}

/// An object that has labels when it is reported individually.
pub(super) trait Labelled {
    fn with_labels(&self, use_them: impl FnOnce(Labels<'_>));
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Thing(&'static str, u64);

    impl Labelled for Thing {
        fn with_labels(&self, use_them: impl FnOnce(Labels<'_>)) {
            use_them(&[("thing", self.0)]);
        }
    }

    fn written(grouping: Grouping) -> Vec<String> {
        let mut out = Exposition::default();
        let things = [Thing("a", 1), Thing("b", 2)];
        let scope = Scope::everything(grouping);
        scope.write(
            &mut out,
            MetricType::Gauge,
            "size",
            "Sizes.",
            &things,
            |thing| thing.1,
        );
        out.text().lines().skip(2).map(str::to_owned).collect()
    }

    #[test]
    fn objects_are_added_up_or_shown_one_by_one() {
        assert_eq!(written(Grouping::Aggregated), ["rabbitmq_size 3"]);
        let one_by_one = [
            "rabbitmq_size{thing=\"a\"} 1",
            "rabbitmq_size{thing=\"b\"} 2",
        ];
        assert_eq!(written(Grouping::PerObject), one_by_one);
        assert!(written(Grouping::Detailed)[0].starts_with("rabbitmq_detailed_size{"));
    }

    #[test]
    fn a_scope_is_narrowed_by_vhost_and_by_expression() {
        let regex = NameFilter::new("^q").expect("an expression");
        let scope = Scope::new(Grouping::Detailed, vec!["v".into()], Some(regex));
        assert!(scope.has_vhost(&VhostName::new("v")) && !scope.has_vhost(&VhostName::new("w")));
        assert!(scope.has_queue("q1") && !scope.has_queue("aq"));
    }
}
