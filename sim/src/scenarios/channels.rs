//! Publish and subscribe: messages arrive at most once and in their publisher's order, and all of them while the peers are linked.

use super::directed::{SECOND, quiet_plan, start, wait};
use super::ring_changes::{begin_change, expect, start_ring};
use super::transactions::{MOMENT, block_applies};
use crate::node::Down;
use crate::oracle::Violation;
use crate::rng::SimRng;
use crate::workload::redis::Request;
use crate::world::redis::{Connection, Frontend};
use crate::world::{Action, World};
use henge::unstable::message::{ChannelCall, ChannelMessage, Published, SubscriberId, Topic};
use henge::unstable::peer::{Call, Event};
use henge::unstable::redis::Response;
use std::cell::Cell;
use std::collections::BTreeMap;

/// Each peer has at most one subscriber, and every other one uses a pattern.
fn subscribe(world: &mut World, peer: usize) {
    let topic = if peer.is_multiple_of(2) { Topic::Channel("news".into()) } else { Topic::Pattern("n*".into()) };
    subscribe_to(world, peer, topic);
}

pub(super) fn subscribe_to(world: &mut World, peer: usize, topic: Topic) {
    let call = Call::Channels(ChannelCall::Subscribe(SubscriberId(peer as u64), vec![topic]));
    world.run_task(peer, async |task| task.call_locally(call).await);
}

fn send(world: &mut World, peer: usize, request: impl Into<Request>) -> Option<Response> {
    let request = request.into();
    world.run_task(peer, async |task| Connection::new(&Frontend::new(task)).send(request).await)
}

fn publish(world: &mut World, peer: usize, payload: &str, receivers: i64) {
    let reply = send(world, peer, format!("PUBLISH news {payload}"));
    expect(world, "channels", reply == Some(Response::Integer(receivers)), &format!("PUBLISH to {receivers} replied {reply:?}"));
}

fn take_received(world: &mut World, peer: usize) -> Vec<String> {
    let payloads = world.deliveries.remove(&SubscriberId(peer as u64)).unwrap_or_default();
    payloads.iter().map(|payload| String::from_utf8_lossy(payload).into_owned()).collect()
}

pub(super) fn expect_received(world: &mut World, peer: usize, expected: &[&str]) {
    wait(world, MOMENT);
    let received = take_received(world, peer);
    expect(world, "channels", received == expected, &format!("peer {peer} received {received:?} instead of {expected:?}"));
}

fn drop_next_announcement(world: &mut World) {
    let is_first = Cell::new(true);
    world.intercept_channels(move |_, _, message| match message {
        ChannelMessage::Announce { .. } if is_first.take() => Action::Drop,
        _ => Action::Send,
    });
}

/// Three peers, of which the first has a subscriber.
fn start_subscribed(seed: u64, print_trace: bool) -> World {
    let mut world = start(quiet_plan(seed, 3, 1), print_trace);
    subscribe(&mut world, 0);
    world
}

pub(super) fn message_follows_subscription(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(quiet_plan(seed, 3, 1), print_trace);
    let is_first = Cell::new(true);
    world.intercept_channels(move |_, to, message| match message {
        ChannelMessage::Announce { .. } if to == 1 && is_first.take() => Action::Drop,
        ChannelMessage::Publish { .. } if to == 2 => Action::Hold,
        _ => Action::Send,
    });

    subscribe(&mut world, 0);
    publish(&mut world, 1, "a", 1);
    expect_received(&mut world, 0, &["a"]);

    let is_spared = world.take_held_messages().is_empty();
    expect(&mut world, "channels", is_spared, "a message went to a peer without subscribers");
    world.violations
}

pub(super) fn message_is_overtaken(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_subscribed(seed, print_trace);
    world.intercept_channels(|_, _, _| Action::Hold);
    publish(&mut world, 1, "a", 1);
    world.intercept_channels(|_, _, _| Action::SendAndHold);
    publish(&mut world, 1, "b", 1);
    wait(&mut world, MOMENT);

    let held = world.take_held_messages();
    world.deliver_held(held);
    expect_received(&mut world, 0, &["b"]);
    world.violations
}

/// The peer is asked to publish as the frontend of release 0.4 would, which lets clients use Sentinel's channels.
pub(super) fn older_peer_relays_sentinel_event(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(quiet_plan(seed, 3, 1), print_trace);
    subscribe_to(&mut world, 0, Topic::Pattern("*".into()));

    let messages = ["+reboot", "news"].map(|channel| Published::new(channel.into(), channel.into()));
    world.run_task(1, async |task| task.call_locally(Call::Channels(ChannelCall::Publish(messages.into()))).await);
    expect_received(&mut world, 0, &["news"]);
    world.violations
}

/// The client publishes before its peer has a link, and the subscriptions then arrive late.
pub(super) fn publisher_restarts(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_subscribed(seed, print_trace);
    publish(&mut world, 1, "a", 1);
    wait(&mut world, MOMENT);

    world.go_down_for(1, Down::Kill, 60 * SECOND);
    wait(&mut world, SECOND);
    drop_next_announcement(&mut world);

    world.start_node(1);
    publish(&mut world, 1, "b", 1);
    expect_received(&mut world, 0, &["a", "b"]);
    world.violations
}

/// A peer that has just restarted gets the commands that count subscribers without publishing at once.
pub(super) fn counts_follow_restart(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_subscribed(seed, print_trace);
    let news = Response::Bulk("news".into());

    for (script, expected) in [
        ("MULTI; PUBLISH news a; EXEC", vec![Response::Integer(1)]),
        ("PUBSUB NUMSUB news", vec![news.clone(), Response::Integer(1)]),
        ("PUBSUB CHANNELS", vec![news]),
    ] {
        world.go_down_for(1, Down::Kill, 60 * SECOND);
        wait(&mut world, SECOND);
        drop_next_announcement(&mut world);

        world.start_node(1);
        let commands = script.split("; ").map(String::from).collect();
        let replies = world.run_task(1, async |task| Connection::new(&Frontend::new(task)).send_all(commands).await);
        let reply = replies.and_then(|mut replies| replies.pop());
        expect(&mut world, "channels", reply == Some(Response::Array(expected)), &format!("{script} replied {reply:?}"));
    }
    world.violations
}

/// A client publishes at a peer that joins after it has long been running outside the cluster.
pub(super) fn publisher_joins(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_ring(seed, print_trace, 3);
    subscribe(&mut world, 0);
    wait(&mut world, 3 * SECOND);

    let reply = send(&mut world, 3, "PUBLISH news early".to_string());
    expect(&mut world, "channels", matches!(reply, Some(Response::Error(_))), &format!("a peer in no cluster replied {reply:?}"));

    drop_next_announcement(&mut world);
    begin_change(&mut world, &[0, 1, 2, 3]);
    world.wait_until("the peer has joined", |world| world.nodes[3].peer.as_ref().is_some_and(|peer| peer.topology().is_some()));
    publish(&mut world, 3, "a", 1);
    expect_received(&mut world, 0, &["a"]);
    world.violations
}

/// The withdrawal of a subscription reaches the next process of its recipient, long after the client has subscribed again.
pub(super) fn announcement_outlives_recipient(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_subscribed(seed, print_trace);
    world.intercept_channels(|_, _, _| Action::SendAndHold);
    world.step(0, Event::SubscriberGone(SubscriberId(0)));
    wait(&mut world, MOMENT);
    world.stop_intercepting();
    subscribe(&mut world, 0);

    world.go_down_for(1, Down::Kill, MOMENT);
    wait(&mut world, 5 * SECOND);
    let held = world.take_held_messages();
    world.deliver_held(held);
    wait(&mut world, MOMENT);

    publish(&mut world, 1, "a", 1);
    expect_received(&mut world, 0, &["a"]);
    world.violations
}

/// More than a window of messages is due to a frozen peer, which gets them when it resumes.
pub(super) fn subscriber_freezes(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_subscribed(seed, print_trace);
    subscribe(&mut world, 1);

    let began = world.time;
    world.nodes[0].paused_until = began + 3 * SECOND;
    for _ in 0..4 {
        publish(&mut world, 1, &"x".repeat(600_000), 2);
    }
    let time = world.time - began;
    expect(&mut world, "liveness", time < SECOND, &format!("publishing took {time} µs"));

    wait(&mut world, 4 * SECOND);
    let counts = [0, 1].map(|peer| take_received(&mut world, peer).len());
    expect(&mut world, "channels", counts == [4, 4], &format!("the subscribers received {counts:?} of 4 messages"));
    world.violations
}

fn expect_disconnected(world: &mut World, peer: usize, expected: bool) {
    wait(world, 2 * SECOND);
    let is_disconnected = world.take_disconnection(SubscriberId(peer as u64));
    expect(world, "channels", is_disconnected == expected, &format!("subscriber {peer} disconnected: {is_disconnected}"));
}

/// A subscriber stays while it has missed nothing, whatever becomes of the links and the publisher's peer.
pub(super) fn link_breaks_without_loss(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_subscribed(seed, print_trace);
    publish(&mut world, 1, "a", 1);
    expect_received(&mut world, 0, &["a"]);

    world.break_link(0, 1, 1_000);
    send(&mut world, 1, "PUBLISH other b".to_string());
    expect_disconnected(&mut world, 0, false);

    publish(&mut world, 1, "c", 1);
    expect_received(&mut world, 0, &["c"]);
    world.go_down_for(1, Down::Kill, MOMENT);
    wait(&mut world, 5 * SECOND);
    expect_disconnected(&mut world, 0, false);
    world.violations
}

/// A message is lost with its link. The second time, a later message arrives before the report of the loss.
pub(super) fn message_is_lost_with_link(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(quiet_plan(seed, 3, 1), print_trace);
    for is_report_late in [false, true] {
        subscribe(&mut world, 0);
        world.intercept_channels(|_, _, _| Action::Drop);
        publish(&mut world, 1, "a", 1);

        world.intercept_channels(move |_, _, message| match message {
            ChannelMessage::Announce { .. } if is_report_late => Action::Drop,
            _ => Action::Send,
        });
        world.break_link(0, 1, 1_000);
        if is_report_late {
            wait(&mut world, 2 * SECOND);
            publish(&mut world, 1, "b", 1);
            expect_received(&mut world, 0, &["b"]);
        }

        world.stop_intercepting();
        expect_disconnected(&mut world, 0, true);
    }
    world.violations
}

/// A large message arrives whole and in its place. If its first parts are lost with their link, its subscriber is told.
pub(super) fn large_message_loses_part(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(quiet_plan(seed, 3, 1), print_trace);
    subscribe(&mut world, 0);
    let large = "0123456789".repeat(150_000);
    let exchange = |world: &mut World| {
        for payload in ["a", &large, "b"] {
            publish(world, 1, payload, 1);
        }
        wait(world, SECOND);
        let is_whole = take_received(world, 0) == ["a", &large, "b"];
        expect(world, "channels", is_whole, "a large message did not arrive whole and in order");
    };
    exchange(&mut world);

    world.intercept_channels(|_, _, _| Action::Drop);
    publish(&mut world, 1, &large, 1);
    world.stop_intercepting();
    world.break_link(0, 1, 1_000);
    expect_disconnected(&mut world, 0, true);

    subscribe(&mut world, 0);
    exchange(&mut world);
    world.violations
}

/// A message is published while a link is cut. The second time, the subscription also begins during the cut.
pub(super) fn message_is_skipped(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_subscribed(seed, print_trace);
    subscribe(&mut world, 2);
    let set_cut = |world: &mut World, is_cut| {
        world.network.set_cut(0, 1, is_cut);
        world.network.set_cut(1, 0, is_cut);
    };

    for _ in 0..2 {
        set_cut(&mut world, true);
        world.break_link(0, 1, 1_000);
        wait(&mut world, SECOND);
        subscribe(&mut world, 0);
        publish(&mut world, 1, "a", 1);
        expect_disconnected(&mut world, 0, false);

        set_cut(&mut world, false);
        wait(&mut world, 5 * SECOND);
        expect_disconnected(&mut world, 0, true);
        expect_disconnected(&mut world, 2, false);
    }
    world.violations
}

/// Neither a pipeline nor a block announces a write that is still in flight, and an aborted script announces nothing.
pub(super) fn messages_follow_writes(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_subscribed(seed, print_trace);
    let commands = || vec!["SET key 1".to_string(), "PUBLISH news a".to_string()];

    send(&mut world, 1, Request::Block(commands()));
    send(&mut world, 1, "EVAL redis.call('PUBLISH','news','b');redis.call('GET','undeclared') 0".to_string());
    let reply = send(&mut world, 1, "EVAL return(redis.call('PUBLISH','news','c')) 0".to_string());
    expect(&mut world, "channels", reply == Some(Response::Integer(1)), &format!("a script counted {reply:?} receivers"));
    expect_received(&mut world, 0, &["a", "c"]);

    block_applies(&mut world, |_, _, _| true);
    world.intercept_consensus(|_, _, _| Action::Drop);
    world.spawn(1, async move |task| Connection::new(&Frontend::new(task)).send(Request::Block(commands())).await);
    world.spawn(2, async move |task| Connection::new(&Frontend::new(task)).send_all(commands()).await);
    expect_received(&mut world, 0, &[]);
    world.violations
}

/// All peers publish numbered messages while links break and peers crash. Afterwards every message reaches every subscriber.
pub fn channels_under_faults(seed: u64) -> Vec<Violation> {
    const PEERS: usize = 4;
    let mut world = start(quiet_plan(seed, PEERS, 1), false);
    let rng = &mut SimRng::new(seed, super::STREAM);

    for number in 0..600 {
        let peer = rng.below(PEERS as u64) as usize;
        match rng.weighted(&[40, 6, 3, 1]) {
            0 => drop(send(&mut world, peer, format!("PUBLISH news {peer}:{number}"))),
            1 => subscribe(&mut world, peer),
            2 => world.break_link(peer, (peer + 1) % PEERS, 1_000),
            _ => world.go_down_for(peer, Down::Kill, MOMENT),
        }
        wait(&mut world, rng.log_uniform(10, MOMENT));
    }
    wait(&mut world, 10 * SECOND);

    for peer in 0..PEERS {
        let mut latest = BTreeMap::new();
        let received = take_received(&mut world, peer);
        let is_ordered = received.iter().filter_map(|text| text.split_once(':')).all(|(publisher, number)| {
            let number: u64 = number.parse().expect("a message has a number");
            latest.insert(publisher, number) < Some(number)
        });
        expect(&mut world, "channels", is_ordered && !received.is_empty(), &format!("peer {peer} received {received:?}"));
        subscribe(&mut world, peer);
    }

    for publisher in 0..PEERS {
        publish(&mut world, publisher, "last", PEERS as i64);
    }
    for peer in 0..PEERS {
        expect_received(&mut world, peer, &["last"; PEERS]);
    }
    world.violations
}

/// All peers publish while links break. A subscriber is disconnected exactly if it has missed a message.
pub(super) fn links_break_under_publishers(seed: u64, print_trace: bool) -> Vec<Violation> {
    const PEERS: usize = 4;
    const MESSAGES: usize = 6;
    let mut world = start(quiet_plan(seed, PEERS, 1), print_trace);
    let rng = &mut SimRng::new(seed, super::STREAM);

    for _ in 0..10 {
        for peer in 0..PEERS {
            subscribe(&mut world, peer);
        }

        for _ in 0..MESSAGES {
            let peer = rng.below(PEERS as u64) as usize;
            send(&mut world, peer, "PUBLISH news a".to_string());
            if rng.chance(0.3) {
                world.break_link(peer, (peer + 1) % PEERS, 100_000);
            }
            wait(&mut world, rng.log_uniform(10, MOMENT));
        }
        wait(&mut world, 3 * SECOND);

        for peer in 0..PEERS {
            let received = take_received(&mut world, peer).len();
            let is_disconnected = world.take_disconnection(SubscriberId(peer as u64));
            let what = format!("subscriber {peer} received {received} of {MESSAGES} messages; disconnected: {is_disconnected}");
            expect(&mut world, "channels", is_disconnected == (received < MESSAGES), &what);
        }
    }
    world.violations
}
