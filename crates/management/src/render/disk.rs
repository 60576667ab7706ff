//! Renders disk usage reports.

use broker::admin::{DiskReport, Forecast, MessageState, PinnedSegment, QueueDiskUsage};
use broker_core::queue_forecast::QueueForecast;
use management_api::DiskPin;

use crate::base::time::date_of;

pub(crate) fn disk(report: &DiskReport) -> management_api::Disk {
    management_api::Disk {
        journal_bytes: report.journal_bytes,
        segment_bytes: report.segment_bytes,
        paged_bytes: report.paged_bytes,
        checkpoint_bytes: report.checkpoint_bytes,
        free_bytes: report.free_bytes,
        free_limit_bytes: report.free_limit_bytes,
        reserve_bytes: report.reserve_bytes,
        publishers_held: report.is_low,
        forecast: report.forecast.map(forecast),
        queues: report.queues.iter().map(queue_disk).collect(),
    }
}

fn forecast(forecast: Forecast) -> management_api::DiskForecast {
    management_api::DiskForecast {
        growth_bytes_per_s: forecast.growth_bytes_per_s,
        full_in_s: forecast.full_in_s,
        watched_s: forecast.watched_s,
    }
}

pub(crate) fn queue_disk(queue: &QueueDiskUsage) -> management_api::QueueDisk {
    management_api::QueueDisk {
        vhost: queue.vhost.to_string(),
        queue: queue.name.to_string(),
        delayed_exchange: queue.is_delayed_exchange,
        recovered: true,
        segments: queue.segments,
        live_bytes: queue.live_bytes,
        dead_bytes: queue.dead_bytes,
        journal_bytes: queue.journal_bytes,
        paged_bytes: queue.paged_bytes,
        forecast: queue.forecast.map(queue_forecast),
        pinned_by: queue.pins.iter().map(pin).collect(),
    }
}

fn queue_forecast(forecast: QueueForecast) -> management_api::QueueDiskForecast {
    management_api::QueueDiskForecast {
        incoming_bytes_per_s: forecast.incoming_bytes_per_s,
        growth_bytes_per_s: forecast.growth_bytes_per_s,
        watched_s: forecast.watched_s,
        worst_case_s: forecast.worst_case_s,
        worst_case_bytes: forecast.worst_case_bytes,
    }
}

fn pin(pin: &PinnedSegment) -> DiskPin {
    let about = DiskPin {
        segment: pin.usage.segment,
        live_messages: pin.usage.live_items,
        live_bytes: pin.usage.live_bytes,
        dead_bytes: pin.usage.dead_bytes,
        entry: pin.entry,
        published: pin.published_ms.map(date_of),
        ..DiskPin::default()
    };
    let state = |name: &str| name.to_owned();
    match &pin.state {
        MessageState::Ready => DiskPin {
            state: state("ready"),
            ..about
        },
        MessageState::Delayed { .. } | MessageState::Scheduled { .. } => DiskPin {
            state: state("delayed"),
            ..about
        },
        MessageState::DeadLettering { .. } => DiskPin {
            state: state("dead-lettering"),
            ..about
        },
        MessageState::Unacked {
            channel,
            consumer,
            since_ms,
        } => DiskPin {
            state: state("unacked"),
            channel: channel.as_ref().map(|channel| channel.name()),
            consumer_tag: consumer.as_ref().map(ToString::to_string),
            held_since: Some(date_of(*since_ms)),
            ..about
        },
    }
}
