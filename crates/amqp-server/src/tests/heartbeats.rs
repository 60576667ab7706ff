//! Tests of heartbeats in both directions, on a paused clock.

use std::time::Duration;

use tokio::time::Instant;

use super::client::{Received, capabilities, frame};
use super::*;

/// Opens a connection with this heartbeat interval, then pauses the clock.
async fn open_with(fixture: &TestBroker, heartbeat_s: u16) -> (Client, JoinHandle<()>) {
    let (mut client, served) = fixture.connect();
    client
        .log_in("PLAIN", b"\0guest\0guest", &capabilities())
        .await;
    client.tune_ok(10, 8192, heartbeat_s).await;
    client.open_vhost("/").await;
    client.method(0).await;
    tokio::time::pause();
    (client, served)
}

#[tokio::test]
async fn idle_server_sends_two_heartbeats_per_interval() {
    let fixture = TestBroker::new().await;
    let (mut client, _) = open_with(&fixture, 10).await;
    let start = Instant::now();
    for beat in 1..=4_u32 {
        client.send(&frame(8, 0, b"")).await;
        assert_eq!(client.receive().await, Received::Heartbeat);
        let due = Duration::from_secs(5) * beat;
        let late = start.elapsed().saturating_sub(due);
        assert!(
            start.elapsed() >= due && late < Duration::from_secs(1),
            "beat {beat}: {late:?}"
        );
    }
}

#[tokio::test]
async fn a_silent_client_is_dropped_after_two_intervals() {
    let fixture = TestBroker::new().await;
    let (mut client, served) = open_with(&fixture, 1).await;
    let start = Instant::now();
    loop {
        match client.receive().await {
            Received::Heartbeat => {}
            Received::End => break,
            other => panic!("nothing is said before the drop, not even {other:?}"),
        }
    }
    let passed = start.elapsed();
    assert!(
        passed >= Duration::from_secs(2) && passed <= Duration::from_secs(4),
        "{passed:?}"
    );
    served.await.expect("the task ends by itself");
}

#[tokio::test]
async fn any_bytes_keep_a_connection() {
    let fixture = TestBroker::new().await;
    let (mut client, served) = open_with(&fixture, 1).await;
    // The frame is never completed, so only the individual bytes can keep the connection alive.
    let declare = frame(1, 0, &[0, 10, 0, 70, 0, 0, 0, 0, 0]);
    for byte in &declare[..declare.len() - 1] {
        tokio::time::sleep(Duration::from_millis(900)).await;
        client.send(&[*byte]).await;
    }
    assert!(!served.is_finished());
}

#[tokio::test]
async fn without_heartbeats_a_silent_client_stays_connected() {
    let fixture = TestBroker::new().await;
    let (_client, served) = open_with(&fixture, 0).await;
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert!(!served.is_finished());
}

#[tokio::test]
async fn a_body_that_makes_no_progress_ends_its_connection() {
    let fixture = TestBroker::new().await;
    let (mut client, _) = open_with(&fixture, 0).await;
    client.open_channel(1).await;
    let publish = frame(1, 1, b"\0\x3c\0\x28\0\0\0\x01q\0");
    let header = frame(2, 1, &[0, 60, 0, 0, 0, 0, 0, 0, 0, 0, 3, 0xe9, 0, 0]);
    client.send(&[publish, header].concat()).await;
    tokio::time::advance(Duration::from_secs(25)).await;
    client.send(&frame(3, 1, &[0; 10])).await;
    tokio::time::sleep(Duration::from_secs(41)).await;
    let closed = client.closed().await;
    assert_eq!((closed.channel, closed.code), (0, 506));
    assert!(closed.text.contains("no progress for 30 s"), "{closed:?}");
}
