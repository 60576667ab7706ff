//! What happens to clusters: nodes die, stand still, are cut off from each other, stop and come back,
//! all under load. Each test is one kind of it; what must hold is in `invariants`.

use std::thread::sleep;

use integration_tests::request::queue_delete;
use integration_tests::{ConsumerSpec, Publication, QueueSpec, expect_soon};

use crate::clients::{LINES, line};
use crate::host::Machines;
use crate::local_cluster::{NODES, Trio, others};
use crate::scenario::{FAULT, Scene, turns};

/// The same on machines that have what the scenario needs.
fn play_on(
    machines: Result<Machines, String>,
    turns_min: u64,
    mut turn: impl FnMut(&mut Scene, u64),
) {
    let machines = match machines {
        Ok(machines) => machines,
        Err(why) => return integration_tests::say(&format!("SKIPPED: {why}")),
    };
    let Some(mut scene) = Scene::begin_on(machines) else {
        return;
    };
    for number in 0..turns_min.max(turns()) {
        turn(&mut scene, number % NODES + 1);
    }
    scene.end();
}

/// Plays a scenario on one node after the other, at least so many times, or says that this machine
/// cannot.
fn play(turns_min: u64, turn: impl FnMut(&mut Scene, u64)) {
    play_on(Ok(Machines::default()), turns_min, turn);
}

#[test]
fn nodes_are_killed_in_turn() {
    play(3, |scene, node| {
        scene.fault(|trio| {
            trio.kill(node);
            sleep(FAULT);
            trio.restart(&[node]);
        });
    });
}

#[test]
fn a_node_comes_back_with_an_empty_disk() {
    play(1, |scene, node| {
        scene.fault(|trio| {
            trio.lose_disk(node);
            trio.restart(&[node]);
            trio.expect_voters((0..LINES).map(line));
        });
    });
}

#[test]
fn nodes_stand_still_in_turn() {
    play(2, |scene, node| {
        scene.fault(|trio| {
            trio.node(node).pause();
            sleep(FAULT);
            trio.node(node).resume();
        });
    });
}

#[test]
fn each_node_is_cut_off_from_the_others() {
    play(1, |scene, node| {
        scene.fault_alone(node, |trio| {
            others(node)
                .into_iter()
                .for_each(|other| trio.net().part(node, other));
        });
    });
}

#[test]
fn a_node_hears_nobody_and_is_heard() {
    play(1, |scene, node| {
        scene.fault_alone(node, |trio| {
            others(node)
                .into_iter()
                .for_each(|other| trio.net().cut(other, node));
        });
    });
}

#[test]
fn a_node_hears_everybody_and_is_not_heard() {
    play(1, |scene, node| {
        scene.fault_alone(node, |trio| {
            others(node)
                .into_iter()
                .for_each(|other| trio.net().cut(node, other));
        });
    });
}

#[test]
fn two_nodes_see_the_third_only() {
    play(1, |scene, node| {
        scene.fault(|trio| {
            trio.net().part(node, node % NODES + 1);
            sleep(FAULT);
            trio.net().heal();
        });
    });
}

#[test]
fn all_nodes_are_alone() {
    play(1, |scene, _| {
        scene.fault_alone(1, |trio| {
            for node in 1..=NODES {
                trio.net().part(node, node % NODES + 1);
            }
        });
    });
}

#[test]
fn all_nodes_are_killed_at_once() {
    play(1, |scene, _| {
        scene.fault(|trio| {
            (1..=NODES).for_each(|node| trio.kill(node));
            trio.restart(&[1, 2, 3]);
        });
    });
}

#[test]
fn nodes_are_restarted_in_turn() {
    play(3, |scene, node| {
        scene.fault(|trio| trio.stop_and_start(node));
    });
}

#[test]
fn the_network_is_slow_and_loses_frames() {
    play(1, |scene, _| {
        scene.fault(|trio| {
            for node in 1..=NODES {
                trio.net().weather(node, 50, 20);
            }
            sleep(FAULT);
            trio.net().heal();
        });
    });
}

#[test]
fn the_clocks_of_nodes_jump() {
    play_on(Machines::with_clocks(), 1, |scene, node| {
        scene.fault(|trio| {
            trio.machines.set_clock(node, 3_600);
            sleep(FAULT);
            trio.machines.set_clock(node, -3_600);
            sleep(FAULT);
            trio.machines.set_clock(node, 0);
        });
    });
}

#[test]
fn the_disk_of_a_node_is_full_for_a_while() {
    play_on(Machines::with_small_disks(), 1, |scene, node| {
        scene.fault(|trio| {
            let filled = trio.machines.fill_disk(trio.node(node));
            sleep(FAULT);
            drop(filled);
        });
    });
}

#[test]
fn the_disk_of_a_node_is_slow_for_a_while() {
    play_on(Machines::with_slow_disks(), 1, |scene, node| {
        scene.fault(|trio| {
            let slowed = trio.machines.slow_disk(trio.node(node), 300);
            sleep(FAULT);
            drop(slowed);
        });
    });
}

/// In a network of their own, where a name can be given to them.
#[test]
fn nodes_behind_one_name_find_each_other() {
    let Some(mut trio) = Trio::behind_one_name() else {
        return;
    };
    let channel = trio.channel(1);
    channel.confirm_select();
    channel.declare(&QueueSpec::quorum("q"));
    assert!(channel.publish_confirmed(&Publication::to_queue("q", "a")));
    trio.kill(3);
    // If it led, what is sent before it is missed is nacked.
    expect_soon("a confirm", &true, || {
        channel.publish_confirmed(&Publication::to_queue("q", "b"))
    });
    trio.restart(&[3]);
    trio.channel(3).expect_ready("q", 2);
}

#[test]
fn a_deletion_whose_answer_is_lost_does_not_take_the_next_queue_of_that_name() {
    let Some(trio) = Trio::in_own_network(Machines::default()) else {
        return;
    };
    let (deleting, other) = (trio.channel(2), trio.channel(1));
    other.declare(&QueueSpec::durable("other"));
    deleting.declare(&QueueSpec::durable("q"));
    others(2)
        .into_iter()
        .for_each(|node| trio.net().cut(node, 2));
    deleting.send(&queue_delete("q"));
    // Until the link is given up, and the deletion with it.
    sleep(FAULT);
    let has_arrived = trio.http(1).send("GET", "/api/queues/%2F/q", None).status == 404;
    if has_arrived {
        other.declare(&QueueSpec::durable("q"));
    }
    trio.net().heal();
    deleting.wait_for(&["queue.delete-ok"]);
    deleting.delete("other");
    let is_there = || trio.http(1).send("GET", "/api/queues/%2F/q", None).status == 200;
    expect_soon("the second queue", &has_arrived, is_there);
}

#[test]
fn an_ack_that_is_lost_with_a_link_is_said_again_to_the_same_leader() {
    let Some(trio) = Trio::in_own_network(Machines::default()) else {
        return;
    };
    trio.channel(1).declare(&QueueSpec::quorum("q"));
    let leader = trio.leader("q", 1);
    let (watching, [follower, _]) = (trio.channel(leader), others(leader));
    let channel = trio.channel(follower);
    channel.put("q", "m");
    let delivery = channel.get_soon("q");
    others(follower)
        .into_iter()
        .for_each(|node| trio.net().part(node, follower));
    channel.ack(&delivery);
    watching.expect_ready("q", 1);
    trio.net().heal();
    watching.expect_ready("q", 0);
}

#[test]
fn a_clock_that_is_set_makes_no_consumer_late_and_no_queue_unused() {
    let machines = Machines::with_clocks()
        .inspect_err(|why| integration_tests::say(&format!("SKIPPED: {why}")));
    let Some(trio) = machines.ok().and_then(Trio::in_own_network) else {
        return;
    };
    let channel = trio.channel(1);
    channel.declare(&QueueSpec::durable("idle").argument("x-expires", 600_000));
    channel.declare(&QueueSpec::durable("witness").argument("x-message-ttl", 3_000_000));
    channel.declare(&QueueSpec::quorum("q"));
    ["idle", "witness", "q"]
        .iter()
        .for_each(|queue| channel.put_all(queue, ["m"]));
    channel.consume(&ConsumerSpec::of("q"));
    channel.expect_delivery();
    (1..=NODES).for_each(|node| trio.machines.set_clock(node, 3_600));
    channel.expect_ready("witness", 0);
    channel.expect_no_delivery();
    assert_eq!((channel.ready("idle"), channel.ready("q")), (1, 0));
}

#[test]
fn a_message_that_is_longer_on_the_wire_than_a_heartbeat_is_confirmed() {
    let Some(trio) = Trio::in_own_network(Machines::default()) else {
        return;
    };
    let channel = trio.channel(1);
    channel.declare(&QueueSpec::quorum("q"));
    (1..=NODES).for_each(|node| trio.net().narrow(node, 100));
    let message = Publication::to_queue("q", vec![0; 3 << 20]);
    assert!(channel.publish_confirmed(&message), "{}", trio.last_words());
    trio.expect_equal_members(std::iter::once("q".to_owned()));
}
