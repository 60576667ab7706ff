//! kill -9 while messages are parked at an overfull queue.

use integration_tests::BrokerProcess;

use crate::declare;

#[test]
fn a_crash_keeps_confirmed_messages_and_drops_parked_ones() {
    let mut broker = BrokerProcess::start();
    let channel = broker.channel();
    declare(&channel, "q", 10, 5);
    channel.confirm_select();
    for number in 0..100 {
        channel.put("q", &number.to_string());
    }
    let (mut confirmed, mut is_waiting) = (0, true);
    // The eleventh message makes the queue overfull, and the later ones are parked.
    while is_waiting {
        let (ack, _) = channel.wait_for(&["basic.ack"]);
        confirmed = confirmed.max(ack.number(0));
        is_waiting = confirmed < 11;
    }
    assert_eq!(confirmed, 11);
    broker.kill9();
    broker.restart();
    let channel = broker.channel();
    let texts: Vec<String> = (0..11).map(|number| number.to_string()).collect();
    assert_eq!(channel.take_all("q"), texts);
    let parked = std::fs::read_dir(broker.data_dir()).expect("The directory is there.");
    let names: Vec<_> = parked
        .filter_map(|entry| Some(entry.ok()?.file_name().to_string_lossy().into_owned()))
        .collect();
    assert!(
        names.iter().all(|name| !name.starts_with(".tmp")),
        "{names:?}"
    );
}
