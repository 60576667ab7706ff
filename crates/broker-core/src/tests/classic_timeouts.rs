//! Scripted tests of the consumer timeout in classic queues.

use super::check;

#[test]
fn classic_queues_ignore_the_timeout_only_once_every_node_can() {
    check(
        "
        queue q
        policy p .* queues 0 consumer-timeout=3000
        defaults ignore-timeout=1
        settings q => consumer-timeout=3000(policy:p)
        enable-feature
        settings q => plain
        defaults
        settings q => consumer-timeout=3000(policy:p)
        ",
    );
}
