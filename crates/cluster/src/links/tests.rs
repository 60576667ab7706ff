//! Tests of how frames are dispatched, without sockets.

use super::*;

/// A transport that keeps what is sent.
#[derive(Default)]
struct RecordingTransport(Mutex<Vec<(NodeId, Option<Frame>)>>);

impl Transport for RecordingTransport {
    fn send(&self, to: NodeId, frame: Bytes) -> bool {
        self.0.lock().push((to, Frame::parse(frame)));
        true
    }

    fn is_up(&self, _: NodeId) -> bool {
        true
    }
}

#[tokio::test]
async fn a_batch_for_a_group_that_is_not_open_yet_is_sent_back() {
    let (links, sent) = (
        Links::new(NodeId(2)),
        Arc::new(RecordingTransport::default()),
    );
    links.connect(sent.clone());
    let kind = LinkFrameKind::ProposeInTerm;
    links.receive(
        NodeId(1),
        Frame::write(kind, LogStreamId(4), 7, b"a batch.."),
    );
    let not_leader = Frame {
        kind: LinkFrameKind::Outcome,
        group: LogStreamId(4),
        number: 7,
        body: Bytes::from_static(&[2]),
    };
    let replies = std::mem::take(&mut *sent.0.lock());
    assert_eq!(replies, [(NodeId(1), Some(not_leader))]);
}

#[tokio::test]
async fn the_fastest_round_trip_counts_until_the_link_breaks() {
    let (links, ms) = (Links::new(NodeId(1)), Duration::from_millis);
    for time in [9, 1, 30] {
        links.record_round_trip(NodeId(2), ms(time));
    }
    assert_eq!(links.fastest_round_trip(NodeId(2)), Some(ms(1)));
    links.went_down(NodeId(2));
    assert_eq!(links.fastest_round_trip(NodeId(2)), None);
}
