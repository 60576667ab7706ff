//! A small script language for queue tests. `check` runs a script.
//!
//! Each line is a command, optionally followed by `=>` and the expected effects. `-` expects no
//! effects, and without `=>` the effects are not checked. Most commands dispatch afterwards, though
//! paused consumers still get nothing. The exceptions include `enqueue`, `get` and the commands
//! that restore state. Effects are written as:
//!
//! ```text
//! c1:a                delivered to consumer c1
//! c1:a*(2,3)          redelivered, with delivery count 2 and acquired count 3
//! h1:a                fetched by channel h1
//! a!acked             removed, with the reason
//! a/overflow          refused, with the reason
//! a^                  requeued
//! a^+100              requeued, delayed by 100 ms
//! a~expired           dead-lettered at most once, with the reason
//! a~expired[bad]      the same, with the application's reason
//! a=expired           became a pending dead letter
//! a~~expired          dead-lettered and kept until confirmed
//! poison(c1,a,11)     returned too often
//! late(c1,a,1,close)  timed out
//! c1!cancelled        consumer cancelled
//! active(c1)          new single active consumer
//! queue-expired       the queue expired
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::names::ConsumerTag;
use crate::queue::*;
use crate::settings::{
    ConsumerTimeoutAction, DeadLetterStrategy, DelayedRetry, DelayedRetryKind, DeliveryLimitCounts,
    Overflow, QueueKind, QueueSettings, QuorumDefaults,
};
use crate::time::{Millis, Timestamp};
use crate::work_queue::{GroupSettings, KeyHash, KeySource, WorkAttributes, WorkSettings};

/// Runs a script. Panics with the first line whose expectation fails.
pub(super) fn check(script: &str) {
    let mut stage = ScriptRunner::new();
    for (number, line) in script.lines().enumerate() {
        let line = line.split('#').next().unwrap_or_default().trim();
        if line.is_empty() {
            continue;
        }
        let (command, expected) = match line.split_once("=>") {
            Some((command, expected)) => (command.trim(), Some(expected.trim())),
            None => (line, None),
        };
        let words: Vec<&str> = command.split_whitespace().collect();
        stage.play(&words);
        let seen = stage.transcript();
        if let Some(expected) = expected {
            let expected = if expected == "-" { "" } else { expected };
            assert_eq!(seen, expected, "line {}: {line}", number + 1);
        }
        stage.check_invariants(line);
    }
}

struct ScriptRunner {
    now: Timestamp,
    queue: QueueMachine<String>,
    settings: QueueSettings,
    out: Effects<String>,
    seen: Vec<String>,
    ids: BTreeMap<String, EntryId>,
    consumers: BTreeMap<String, (ConsumerId, ChannelId)>,
    channels: BTreeMap<String, ChannelId>,
    last_id: u64,
    /// The remaining quota of unacked deliveries of the consumers' tenants. `None` means unlimited.
    quota: Option<u64>,
}

fn number(text: &str) -> u64 {
    text.parse()
        .unwrap_or_else(|_| panic!("{text} is no number"))
}

/// Parses `key=value` words. A bare word is a key with an empty value.
fn options<'a>(words: &[&'a str]) -> Vec<(&'a str, &'a str)> {
    words
        .iter()
        .map(|word| word.split_once('=').unwrap_or((word, "")))
        .collect()
}

impl ScriptRunner {
    fn new() -> Self {
        let settings = QueueSettings::default();
        Self {
            now: Timestamp(1_000_000),
            queue: QueueMachine::new(QueueKind::Classic, &settings, Timestamp(1_000_000)),
            settings,
            out: Vec::new(),
            seen: Vec::new(),
            ids: BTreeMap::new(),
            consumers: BTreeMap::new(),
            channels: BTreeMap::new(),
            last_id: 0,
            quota: None,
        }
    }

    fn play(&mut self, words: &[&str]) {
        let rest = &words[1..];
        match words[0] {
            "queue" => self.make_queue(rest),
            "settings" => {
                self.configure(rest);
                self.queue
                    .reconfigure(self.now, &self.settings, &mut self.out);
            }
            "enqueue" => return self.publish(rest),
            "publish" => self.publish(rest),
            "dispatch" => {}
            "hold-back-returned" => {
                self.queue.set_replicated();
                self.queue.set_deliverable(EntryId(0)..EntryId(u64::MAX));
            }
            "hold-back-new" => {
                self.queue.set_replicated();
                return self
                    .queue
                    .set_deliverable(EntryId(0)..EntryId(self.last_id + 1));
            }
            "room" => self.quota = Some(number(rest[0])),
            "hand-out" => return self.dispatch(number(rest[0]) as u32),
            "consumer" => self.consume(rest),
            "refused-consumer" => self.refused_consumer(rest),
            "cancel" => {
                let (id, _) = self.consumers[rest[0]];
                assert!(self.queue.remove_consumer(self.now, id, &mut self.out));
            }
            "close" => self.detach(rest[0], ReturnCause::ChannelClosed),
            "lose" => self.detach(rest[0], ReturnCause::ConnectionLost),
            "node-down" => self.detach(rest[0], ReturnCause::NodeDown),
            "group" => {
                let attributes = WorkAttributes {
                    group: Some(KeyHash([number(rest[0]), 0])),
                    ..WorkAttributes::default()
                };
                for name in &rest[1..] {
                    self.queue
                        .restore_attributes(self.ids[*name], &attributes, self.now);
                }
            }
            "same-connection" => {
                for name in rest {
                    self.queue.set_connection(self.consumers[*name].0, u64::MAX);
                }
            }
            "block" => {
                let channel = self.channel(rest[0]);
                self.queue.mark_blocked(self.now, channel);
            }
            "pause" => self.queue.pause(self.consumers[rest[0]].0, pause(rest[1])),
            "resume" => drop(self.queue.resume(self.consumers[rest[0]].0, pause(rest[1]))),
            "prefetch" => {
                let (id, _) = self.consumers[rest[0]];
                self.queue.set_prefetch(id, number(rest[1]) as u16);
            }
            "check-limit" => {
                let checked = self.queue.check_consumer_limit(rest.contains(&"resyncing"));
                self.seen
                    .extend(checked.err().map(|error| format!("{error:?}")));
            }
            "byte-credit" => {
                let bytes = (rest[0] != "none").then(|| number(rest[0]));
                self.queue.set_byte_credit(bytes);
            }
            "ack" => self.settle(rest, Settlement::Ack),
            "nack" => self.settle(rest, Settlement::requeue(ReturnCause::Nack)),
            "reject" => self.settle(rest, Settlement::requeue(ReturnCause::Reject)),
            "recover" => self.settle(rest, Settlement::requeue(ReturnCause::Recover)),
            "closing" => self.settle(rest, Settlement::requeue(ReturnCause::ChannelClosed)),
            "broker-requeue" => self.settle(rest, Settlement::requeue(ReturnCause::Broker)),
            "discard" => self.settle(rest, Settlement::Discard(DiscardCause::Reject)),
            "nack-discard" => self.settle(rest, Settlement::Discard(DiscardCause::Nack)),
            "acked-before" => self.settled_before(rest, Settlement::Ack),
            "discarded-before" => {
                self.settled_before(rest, Settlement::Discard(DiscardCause::Reject));
            }
            "set-aside" => {
                let (id, until) = (self.ids[rest[0]], self.now + Millis(number(rest[1])));
                let channel = self.channel_of(id);
                assert!(
                    self.queue
                        .delay_unreadable(channel, id, until, &mut self.out)
                );
            }
            "late-ack" => self.late_ack(rest),
            "get" => return self.get(rest),
            "extend" => {
                let (channel, id) = (self.channel(rest[0]), self.ids[rest[1]]);
                assert!(self.queue.extend_timeout(self.now, channel, id));
            }
            "reason" => {
                let (channel, id) = (self.channel(rest[0]), self.ids[rest[1]]);
                assert!(self.queue.set_application_reason(channel, id, rest[2]));
            }
            "retry-dead-letters" => self.queue.retry_dead_letters(&mut self.out),
            "retry-now" => drop(self.queue.retry_now(self.now, u32::MAX, &mut self.out)),
            "touch" => self.queue.touch(self.now),
            "advance" => self.advance(number(rest[0])),
            "purge" => drop(self.queue.purge(u32::MAX, &mut self.out)),
            "dead-lettered" => {
                let ids: Vec<_> = rest.iter().map(|name| self.ids[*name]).collect();
                self.queue.dead_letter_confirmed(&ids, &mut self.out);
            }
            "dead-letter-failed" => {
                let ids: Vec<_> = rest.iter().map(|name| self.ids[*name]).collect();
                self.queue.dead_letter_failed(self.now, &ids, &mut self.out);
            }
            "restore" => {
                for name in rest {
                    let entry = self.entry(name);
                    assert!(self.queue.restore(entry));
                }
                return;
            }
            "forget" => {
                let ids: Vec<_> = rest.iter().map(|name| self.ids[*name]).collect();
                let mut gone = Vec::new();
                self.queue.remove_entries(&ids, &mut gone);
                assert_eq!(gone, rest);
                return;
            }
            "returned" => {
                let (delivered, acquired) = (number(rest[1]) as u32, number(rest[2]) as u32);
                let until = rest.get(3).map(|span| self.now + Millis(number(span)));
                let id = self.ids[rest[0]];
                assert!(self.queue.restore_returned(id, delivered, acquired, until));
                return;
            }
            "maybe-acquired" => {
                self.queue.mark_maybe_delivered(self.ids[rest[0]]);
                return;
            }
            "mark-reserved" => {
                let channel = self.channel(rest[0]);
                return self.queue.mark_reserved(channel);
            }
            "hold-again" => {
                let channel = self.channel(rest[0]);
                let ids: Vec<_> = rest[1..].iter().map(|name| self.ids[*name]).collect();
                let consumer = self.consumers.get(rest[0]).map(|known| known.0);
                let held = self
                    .queue
                    .restore_unacked(self.now, channel, consumer, &ids);
                assert_eq!(held as usize, ids.len());
                return;
            }
            "was-active" => {
                let consumer = self.consumers[rest[0]].0;
                self.queue.restore_active_consumer(consumer, &mut self.out);
                assert!(self.queue.active_consumer().is_some());
            }
            "expect" => return self.expect(rest),
            "order" => return self.order(rest),
            other => panic!("no command {other}"),
        }
        self.dispatch(u32::MAX);
    }

    fn make_queue(&mut self, words: &[&str]) {
        let kind = match words[0] {
            "classic" => QueueKind::Classic,
            "quorum" => QueueKind::Quorum,
            other => panic!("no kind {other}"),
        };
        self.settings = QueueSettings::of_kind(kind, &QuorumDefaults::default());
        // Scripts turn it on with `default-queue`, because it makes every dead letter a pending one.
        self.settings.default_dead_letter_queue = false;
        self.configure(&words[1..]);
        self.queue = QueueMachine::new(kind, &self.settings, self.now);
    }

    fn configure(&mut self, words: &[&str]) {
        let limit = |value: &str| (value != "none").then(|| number(value));
        let s = &mut self.settings;
        for (key, value) in options(words) {
            match key {
                "ttl" => s.message_ttl_ms = limit(value),
                "expires" => s.expires_ms = limit(value),
                "max-length" => s.max_length = limit(value),
                "max-bytes" => s.max_length_bytes = limit(value),
                "max-priority" => s.max_priority = Some(number(value) as u8),
                "overflow" => s.overflow = Overflow::parse(value).expect(value),
                "dlx" => s.dead_letter_exchange = (value != "none").then(|| value.into()),
                "at-least-once" => s.dead_letter_strategy = DeadLetterStrategy::AtLeastOnce,
                "at-most-once" => s.dead_letter_strategy = DeadLetterStrategy::AtMostOnce,
                "default-queue" => s.default_dead_letter_queue = value != "no",
                "isolate" => s.isolate_poison_messages = value != "no",
                "sac" => s.single_active_consumer = true,
                "max-consumers" => s.max_consumers = limit(value),
                "max-prefetch" => s.max_prefetch = limit(value).map(|limit| limit as u16),
                "paused" => s.paused = value != "no",
                "delivery-limit" => {
                    s.delivery_limit = limit(value).map(|limit| limit as u32);
                    s.ignores_nacks &= s.delivery_limit.is_none();
                }
                "counts" => {
                    s.ignores_nacks = false;
                    s.delivery_limit_counts = DeliveryLimitCounts::parse(value).expect(value);
                }
                "timeout" => s.consumer_timeout_ms = limit(value),
                "group-max-unacked" => {
                    let groups = GroupSettings {
                        source: KeySource::AppId,
                        max_unacked: Some(number(value) as u32),
                        max_length: None,
                    };
                    s.work = Some(Arc::new(WorkSettings {
                        groups: Some(groups),
                        ..WorkSettings::default()
                    }));
                }
                "max-unacked" => {
                    s.work = Some(Arc::new(WorkSettings {
                        max_unacked: limit(value),
                        ..WorkSettings::default()
                    }));
                }
                "expire-anywhere" => s.expire_anywhere = value != "no",
                "poison" => s.poison_loop_returns = limit(value).map(|limit| limit as u32),
                "action" => {
                    s.consumer_timeout_action = ConsumerTimeoutAction::parse(value).expect(value);
                }
                "retry" if value == "none" => s.delayed_retry = None,
                "retry" => {
                    let parts: Vec<&str> = value.split(',').collect();
                    let kind = DelayedRetryKind::parse(parts[0]).expect(value);
                    let (min_ms, max_ms) = (number(parts[1]), number(parts[2]));
                    s.delayed_retry = Some(DelayedRetry {
                        kind,
                        min_ms,
                        max_ms,
                        multiplier_permille: parts.get(3).map(|n| number(n) as u32),
                        jitter_percent: parts.get(4).map_or(0, |n| number(n) as u8),
                    });
                }
                other => panic!("no setting {other}"),
            }
        }
    }

    fn channel(&mut self, name: &str) -> ChannelId {
        let next = ChannelId(self.channels.len() as u64 + 1);
        *self.channels.entry(name.to_owned()).or_insert(next)
    }

    fn entry(&mut self, name: &str) -> Entry<String> {
        self.last_id += 7;
        let id = EntryId(self.last_id);
        self.ids.insert(name.to_owned(), id);
        Entry::new(id, name.to_owned(), 1)
    }

    fn publish(&mut self, words: &[&str]) {
        let names: Vec<&&str> = words.iter().filter(|word| !word.contains('=')).collect();
        for name in names {
            let mut entry = self.entry(name);
            for (key, value) in options(words) {
                match key {
                    "priority" => entry.priority = Some(number(value) as u8),
                    "ttl" => entry.expires_at = Some(self.now + Millis(number(value))),
                    "bytes" => entry.bytes = number(value) as u32,
                    "delivered" => entry.delivery_count = number(value) as u32,
                    "acquired" => entry.acquired_count = number(value) as u32,
                    _ => {}
                }
            }
            self.queue.enqueue(self.now, entry, &mut self.out);
        }
    }

    fn dispatch(&mut self, messages: u32) {
        let mut budget = DispatchBudget {
            messages,
            bytes: u64::MAX,
        };
        let Some(room) = &mut self.quota else {
            self.queue.dispatch(self.now, &mut budget, &mut self.out);
            return;
        };
        let mut may_take = |offer: Offer| {
            if offer.no_ack {
                return Pause::NONE;
            }
            let has_room = *room > 0;
            *room = room.saturating_sub(1);
            if has_room { Pause::NONE } else { Pause::TENANT }
        };
        let queue = &mut self.queue;
        queue.dispatch_with_quota(self.now, &mut budget, &mut self.out, &mut may_take);
    }

    fn consumer(&mut self, words: &[&str]) -> Consumer {
        let name = words[0];
        let id = ConsumerId(self.consumers.len() as u64 + 100);
        let channel = options(words).into_iter().find(|(key, _)| *key == "on");
        let channel = self.channel(channel.map_or(name, |(_, channel)| channel));
        let mut consumer = Consumer::new(id, channel, ConsumerTag::new(name));
        for (key, value) in options(&words[1..]) {
            match key {
                "prefetch" => consumer.prefetch = number(value) as u16,
                "priority" => consumer.priority = value.parse().expect(value),
                "exclusive" => consumer.exclusive = true,
                "no-ack" => consumer.no_ack = true,
                "timeout" => consumer.timeout_ms = Some(number(value)),
                "deaf" => consumer.cancel_notify = false,
                "paused" => consumer.paused = pause(value),
                "on" => {}
                other => panic!("no option {other}"),
            }
        }
        self.consumers.insert(name.to_owned(), (id, channel));
        consumer
    }

    fn consume(&mut self, words: &[&str]) {
        let consumer = self.consumer(words);
        let added = self.queue.add_consumer(self.now, consumer, &mut self.out);
        assert_eq!(added, Ok(()), "{words:?}");
    }

    fn refused_consumer(&mut self, words: &[&str]) {
        let consumer = self.consumer(words);
        let added = self.queue.add_consumer(self.now, consumer, &mut self.out);
        assert_eq!(added, Err(QueueError::ExclusiveUse), "{words:?}");
    }

    fn detach(&mut self, channel: &str, cause: ReturnCause) {
        let channel = self.channel(channel);
        self.queue
            .detach(self.now, channel, cause.into(), &mut self.out);
    }

    fn settle(&mut self, names: &[&str], how: Settlement) {
        let ids: Vec<_> = names.iter().map(|name| self.ids[*name]).collect();
        let mut from = 0;
        while from < ids.len() {
            let channel = self.channel_of(ids[from]);
            let same = ids[from..]
                .iter()
                .take_while(|id| self.channel_of(**id) == channel)
                .count();
            let to = from + same;
            let settled = self
                .queue
                .settle(self.now, channel, &ids[from..to], how, &mut self.out);
            assert_eq!(settled as usize, same);
            from = to;
        }
    }

    fn settled_before(&mut self, names: &[&str], how: Settlement) {
        let ids: Vec<_> = names.iter().map(|name| self.ids[*name]).collect();
        self.queue
            .settle_after_failover(self.now, &ids, how, |_| true, &mut self.out);
    }

    fn channel_of(&self, id: EntryId) -> ChannelId {
        match self.queue.entry(id).map(|entry| entry.state) {
            Some(EntryState::Unacked { channel, .. }) => channel,
            other => panic!("{id:?} is {other:?}"),
        }
    }

    fn late_ack(&mut self, words: &[&str]) {
        let (channel, id) = (self.channel(words[0]), self.ids[words[1]]);
        let late_before = self.queue.counts().late_settles;
        let ids = [id];
        assert_eq!(
            self.queue
                .settle(self.now, channel, &ids, Settlement::Ack, &mut self.out),
            0
        );
        assert_eq!(self.queue.counts().late_settles, late_before + 1);
    }

    fn get(&mut self, words: &[&str]) {
        let channel = self.channel(words[0]);
        let no_ack = words.contains(&"no-ack");
        match self.queue.get(self.now, channel, no_ack, &mut self.out) {
            Ok(Some(got)) => {
                assert_eq!(got.ready_left, self.queue.counts().ready);
                let got = self.show(&Effect::Deliver(got.delivery));
                // Expired heads were removed before the delivery, so list their effects first.
                self.transcribe();
                self.seen.push(got);
            }
            Ok(None) => self.seen.push("empty".to_owned()),
            Err(error) => self.seen.push(format!("{error:?}")),
        }
    }

    fn advance(&mut self, span_ms: u64) {
        let end = self.now + Millis(span_ms);
        while let Some(due) = self.queue.next_deadline().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            self.queue.on_deadline(self.now, &mut self.out);
            assert_ne!(self.queue.next_deadline(), Some(due), "the deadline stays");
            self.dispatch(u32::MAX);
        }
        self.now = end;
    }

    fn expect(&mut self, words: &[&str]) {
        let counts = self.queue.counts();
        for pair in words.chunks(2) {
            let seen = match pair[0] {
                "ready" => counts.ready,
                "ready-bytes" => counts.ready_bytes,
                "unacked" => counts.unacked,
                "unacked-bytes" => counts.unacked_bytes,
                "returned" => counts.returned,
                "delayed" => counts.delayed,
                "dead-lettering" => counts.dead_lettering,
                "messages" => counts.messages(),
                "consumers" => counts.consumers,
                "had-consumers" => u64::from(counts.had_consumers),
                "late" => counts.late_settles,
                "wants-upstream" => u64::from(self.queue.wants_upstream_messages()),
                other => panic!("no count {other}"),
            };
            assert_eq!(seen, number(pair[1]), "{pair:?}: {counts:?}");
        }
    }

    /// Asserts the order of all ready messages by fetching them with no-ack, which removes them
    /// from the queue.
    fn order(&mut self, words: &[&str]) {
        let channel = ChannelId(u64::MAX);
        let mut names = Vec::new();
        while let Ok(Some(got)) = self.queue.get(self.now, channel, true, &mut self.out) {
            names.push(got.delivery.content);
        }
        assert_eq!(names, words, "order");
    }

    fn transcribe(&mut self) {
        let effects = std::mem::take(&mut self.out);
        for effect in &effects {
            let shown = self.show(effect);
            self.seen.push(shown);
        }
    }

    fn transcript(&mut self) -> String {
        self.transcribe();
        std::mem::take(&mut self.seen).join(" ")
    }

    fn consumer_name(&self, id: ConsumerId) -> &str {
        let found = self
            .consumers
            .iter()
            .find(|(_, (consumer, _))| *consumer == id);
        found.map_or("?", |(name, _)| name)
    }

    fn channel_name(&self, id: ChannelId) -> &str {
        let found = self.channels.iter().find(|(_, channel)| **channel == id);
        found.map_or("?", |(name, _)| name)
    }

    fn entry_name(&self, id: EntryId) -> &str {
        let found = self.ids.iter().find(|(_, entry)| **entry == id);
        found.map_or("?", |(name, _)| name)
    }

    fn show(&self, effect: &Effect<String>) -> String {
        match effect {
            Effect::Deliver(delivery) => self.show_delivery(delivery),
            Effect::Refused { content, why, .. } => {
                format!("{content}/{}", format!("{why:?}").to_lowercase())
            }
            Effect::Removed { content, why, .. } => {
                format!("{content}!{}", format!("{why:?}").to_lowercase())
            }
            Effect::DeadLetter {
                content,
                reason,
                kept,
                delivery_count,
                acquired_count,
                history,
                ..
            } => {
                let how = if *kept { "~~" } else { "~" };
                let counts = match (delivery_count, acquired_count) {
                    (0, 0) => String::new(),
                    (delivered, acquired) => format!("({delivered},{acquired})"),
                };
                let application_reason = history
                    .as_ref()
                    .and_then(|history| history.reason.as_deref());
                let application_reason = application_reason
                    .map_or(String::new(), |application_reason| {
                        format!("[{application_reason}]")
                    });
                format!(
                    "{content}{how}{}{counts}{application_reason}",
                    reason.name()
                )
            }
            Effect::DeadLetterPending { id, reason, .. } => {
                format!("{}={}", self.entry_name(*id), reason.name())
            }
            Effect::ReadDeadLetter(_) => unreachable!("no message is on disk"),
            Effect::PoisonLoop {
                id,
                channel,
                consumer,
                returns,
            } => {
                let who = consumer.as_ref().map(ConsumerTag::as_str);
                let who = who.unwrap_or_else(|| self.channel_name(*channel));
                format!("poison({who},{},{returns})", self.entry_name(*id))
            }
            Effect::Returned { id, until, .. } => {
                let name = self.entry_name(*id);
                match until {
                    Some(until) => format!("{name}^+{}", until.since(self.now).0),
                    None => format!("{name}^"),
                }
            }
            Effect::ConsumerCancelled { consumer, .. } => {
                format!("{}!cancelled", self.consumer_name(*consumer))
            }
            Effect::TimedOut(late) => {
                let who = late.consumer.map(|consumer| self.consumer_name(consumer));
                let who = who.unwrap_or_else(|| self.channel_name(late.channel));
                let action = match late.action {
                    TimeoutAction::CloseChannel => "close",
                    TimeoutAction::CancelConsumer => "cancel",
                    TimeoutAction::ReturnOnly => "return",
                };
                let backlog = late
                    .backlog
                    .map_or(String::new(), |held| format!(",of-{held}"));
                format!(
                    "late({who},{},{},{action}{backlog})",
                    self.entry_name(late.entry),
                    late.overdue
                )
            }
            Effect::ActiveConsumer { consumer } => {
                let name = consumer.map_or("none", |consumer| self.consumer_name(consumer));
                format!("active({name})")
            }
            Effect::QueueExpired => "queue-expired".to_owned(),
        }
    }

    fn show_delivery(&self, delivery: &Delivery<String>) -> String {
        let who = delivery
            .consumer
            .map(|consumer| self.consumer_name(consumer));
        let who = who.unwrap_or_else(|| self.channel_name(delivery.channel));
        let again = if delivery.redelivered {
            format!("*({},{})", delivery.delivery_count, delivery.acquired_count)
        } else {
            String::new()
        };
        format!("{who}:{}{again}", delivery.content)
    }

    /// Checks, after every line, that the counters match the live messages.
    fn check_invariants(&self, line: &str) {
        let counts = self.queue.counts();
        let (mut ready, mut unacked, mut delayed, mut dead) = (0, 0, 0, 0);
        for entry in self.queue.live_from(EntryId(0)) {
            match entry.state {
                EntryState::Ready => ready += 1,
                EntryState::Unacked { .. } => unacked += 1,
                EntryState::Delayed { .. } | EntryState::Scheduled { .. } => delayed += 1,
                EntryState::DeadLettering { .. } => dead += 1,
            }
        }
        let seen = (
            counts.ready,
            counts.unacked,
            counts.delayed,
            counts.dead_lettering,
        );
        assert_eq!(seen, (ready, unacked, delayed, dead), "after {line}");
        let held: u32 = self.queue.consumers().map(|view| view.unacked).sum();
        assert!(u64::from(held) <= unacked, "after {line}");
    }
}

fn pause(word: &str) -> Pause {
    match word {
        "window" => Pause::WINDOW,
        "flow" => Pause::CHANNEL_FLOW,
        "memory" => Pause::MEMORY,
        "tenant" => Pause::TENANT,
        other => panic!("no reason {other}"),
    }
}
