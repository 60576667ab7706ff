//! The log lines of flow control, in the wording of Qpid Broker-J, which its operators know.
// Qpid Broker-J: operational logging messages

use std::fmt::{Display, Formatter, Result};

use crate::names::{QueueName, VhostName};

/// Formats a number with thousands separators.
struct Grouped(u64);

impl Display for Grouped {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let digits = self.0.to_string();
        let first = digits.len() % 3;
        for (at, digit) in digits.chars().enumerate() {
            if at > 0 && at % 3 == first {
                f.write_str(",")?;
            }
            write!(f, "{digit}")?;
        }
        Ok(())
    }
}

/// Formats a vhost for a log subject, with one leading slash.
struct Vhost<'a>(&'a VhostName);

impl Display for Vhost<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self.0.as_str().strip_prefix('/') {
            Some(rest) => write!(f, "/{rest}"),
            None => write!(f, "/{}", self.0),
        }
    }
}

/// The log subject of a queue, such as `[vh(/test)/qu(MyQueue)]`.
pub struct QueueSubject<'a> {
    /// The queue's vhost.
    pub vhost: &'a VhostName,
    /// The queue's name.
    pub queue: &'a QueueName,
}

impl Display for QueueSubject<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "[vh({})/qu({})]", Vhost(self.vhost), self.queue)
    }
}

/// The log subject of a channel, such as `[con:2(guest@127.0.0.1:5000/test)/ch:1]`.
pub struct ChannelSubject<'a> {
    /// The connection's number.
    pub connection: u64,
    /// The user who opened the connection.
    pub user: &'a str,
    /// The client's address.
    pub peer: std::net::SocketAddr,
    /// The vhost.
    pub vhost: &'a VhostName,
    /// The channel's number.
    pub channel: u16,
}

impl Display for ChannelSubject<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(
            f,
            "[con:{}({}@{}{})/ch:{}]",
            self.connection,
            self.user,
            self.peer,
            Vhost(self.vhost),
            self.channel
        )
    }
}

/// `QUE-1003`: a queue became overfull. The size is shown in bytes, or in messages if the queue has
/// only a message capacity.
pub struct OverfullLine {
    /// The queue's logical bytes.
    pub bytes: u64,
    /// The queue's message count.
    pub messages: u64,
    /// The limits that the queue exceeds.
    pub limits: super::CapacityLimits,
}

impl Display for OverfullLine {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let limits = &self.limits;
        match limits.capacity_bytes() {
            u64::MAX => write!(
                f,
                "QUE-1003 : Overfull : Size : {} messages, Capacity : {}",
                Grouped(self.messages),
                Grouped(limits.capacity_messages())
            ),
            capacity => write!(
                f,
                "QUE-1003 : Overfull : Size : {} bytes, Capacity : {}",
                Grouped(self.bytes),
                Grouped(capacity)
            ),
        }
    }
}

/// `QUE-1004`: a queue became underfull.
pub struct UnderfullLine {
    /// The queue's logical bytes.
    pub bytes: u64,
    /// The queue's message count.
    pub messages: u64,
    /// The queue's limits. `None` if its capacity was removed.
    pub limits: Option<super::CapacityLimits>,
}

impl Display for UnderfullLine {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str("QUE-1004 : Underfull : Size : ")?;
        match self.limits.map(|limits| (limits, limits.resume_bytes())) {
            None => write!(f, "{} bytes, Capacity : none", Grouped(self.bytes)),
            Some((limits, u64::MAX)) => write!(
                f,
                "{} messages, Resume Capacity : {}",
                Grouped(self.messages),
                Grouped(limits.resume_messages())
            ),
            Some((_, resume)) => write!(
                f,
                "{} bytes, Resume Capacity : {}",
                Grouped(self.bytes),
                Grouped(resume)
            ),
        }
    }
}

/// `CHN-1005`: a channel is held. The field is the cause, such as `Queue orders`.
pub struct FlowEnforcedLine<'a>(pub &'a str);

impl Display for FlowEnforcedLine<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "CHN-1005 : Flow Control Enforced ({})", self.0)
    }
}

/// The `CHN-1005` line that is repeated while a channel is held.
pub struct SendDelayedLine<'a> {
    /// The cause that holds the channel.
    pub cause: &'a str,
    /// How long the channel has been held.
    pub seconds: u64,
}

impl Display for SendDelayedLine<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(
            f,
            "CHN-1005 : Flow Control Enforced ({}) : Message send delayed by {}s due to broker enforced flow control",
            self.cause, self.seconds
        )
    }
}

/// `CHN-1006`: a channel is no longer held.
pub struct FlowRemovedLine;

impl Display for FlowRemovedLine {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str("CHN-1006 : Flow Control Removed")
    }
}

/// `CHN-1012`: a channel ignored flow control and will be closed.
pub struct FlowIgnoredLine;

impl Display for FlowIgnoredLine {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str("CHN-1012 : Flow Control Ignored. Channel will be closed.")
    }
}

#[cfg(test)]
mod tests {
    use super::super::CapacityLimits;
    use super::*;
    use crate::settings::QueueSettings;

    fn limits(capacity: u64, resume: u64) -> CapacityLimits {
        CapacityLimits::of(&QueueSettings {
            capacity_bytes: Some(capacity),
            flow_resume_capacity_bytes: Some(resume),
            ..QueueSettings::default()
        })
        .unwrap()
    }

    #[test]
    fn queue_flow_log_messages_match_qpid() {
        let (vhost, queue) = (VhostName::new("test"), QueueName::new("MyQueue"));
        let subject = QueueSubject {
            vhost: &vhost,
            queue: &queue,
        };
        assert_eq!(subject.to_string(), "[vh(/test)/qu(MyQueue)]");
        let overfull = OverfullLine {
            bytes: 1_200,
            messages: 3,
            limits: limits(1_000, 800),
        };
        assert_eq!(
            overfull.to_string(),
            "QUE-1003 : Overfull : Size : 1,200 bytes, Capacity : 1,000"
        );
        let underfull = UnderfullLine {
            bytes: 600,
            messages: 3,
            limits: Some(limits(1_000, 800)),
        };
        assert_eq!(
            underfull.to_string(),
            "QUE-1004 : Underfull : Size : 600 bytes, Resume Capacity : 800"
        );
    }

    #[test]
    fn channel_flow_log_messages_match_qpid() {
        let subject = ChannelSubject {
            connection: 2,
            user: "guest",
            peer: "127.0.0.1:5000".parse().unwrap(),
            vhost: &VhostName::new("test"),
            channel: 1,
        };
        let line = format!("{subject} {}", FlowEnforcedLine("Queue MyQueue"));
        assert_eq!(
            line,
            "[con:2(guest@127.0.0.1:5000/test)/ch:1] CHN-1005 : Flow Control Enforced (Queue MyQueue)"
        );
        assert_eq!(
            FlowRemovedLine.to_string(),
            "CHN-1006 : Flow Control Removed"
        );
        let root = VhostName::new("/");
        let subject = ChannelSubject {
            vhost: &root,
            ..subject
        };
        assert!(subject.to_string().contains(":5000/)"), "{subject}");
    }

    #[test]
    fn numbers_are_grouped_by_thousands() {
        for (number, text) in [
            (0, "0"),
            (999, "999"),
            (1_000, "1,000"),
            (10_547_200, "10,547,200"),
        ] {
            assert_eq!(Grouped(number).to_string(), text);
        }
    }
}
