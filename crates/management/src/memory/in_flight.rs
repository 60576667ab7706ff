//! Names the holders of the in-flight budget, for the memory tree and for problems.

use broker::admin::InFlightAccount;
use broker_core::flow::InFlightKind;
use management_api::text::bytes;

/// The most accounts that a problem names as holders, and the most that it names as waiting.
const NAMED_MAX: usize = 3;

/// Returns the name of a kind in the memory tree, and its description.
pub(crate) fn names(kind: InFlightKind) -> (&'static str, &'static str) {
    match kind {
        InFlightKind::Deliveries => ("deliveries", "Deliveries that are not written yet"),
        InFlightKind::FirstDeliveries => (
            "first-deliveries",
            "The same for clients that have read little so far",
        ),
        InFlightKind::StreamBlocks => ("stream-blocks", "Blocks of streams read from disk"),
        InFlightKind::Links => ("links", "Messages in shovels and federation links"),
        InFlightKind::PlannedLinks => ("planned-links", "Tasks and statuses of federation links"),
        InFlightKind::TlsFiles => ("tls-files", "TLS files that links are loading"),
    }
}

/// Describes who waits and who holds the most. `accounts` has the largest first.
pub(crate) fn describe_waits(accounts: &[InFlightAccount]) -> String {
    let waiting = accounts.iter().filter(|own| own.is_waiting);
    let waiting = waiting.take(NAMED_MAX).map(|own| {
        let what = match own.kind {
            InFlightKind::Deliveries | InFlightKind::FirstDeliveries => "large deliveries wait",
            InFlightKind::StreamBlocks => "readers of streams wait",
            InFlightKind::Links => "links wait with large messages",
            InFlightKind::PlannedLinks => "some federation links are not started",
            InFlightKind::TlsFiles => "links wait to load their TLS files",
        };
        format!("{what} in vhost '{}'", own.vhost)
    });
    let holding = accounts.iter().filter(|own| own.bytes > 0);
    let holding = holding.take(NAMED_MAX).map(|own| {
        let (size, name) = (bytes(own.bytes), names(own.kind).0);
        format!("{size} by {name} of vhost '{}'", own.vhost)
    });
    format!(
        "{}; held: {}",
        Vec::from_iter(waiting).join(", "),
        Vec::from_iter(holding).join(", ")
    )
}
