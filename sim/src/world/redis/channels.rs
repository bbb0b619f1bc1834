//! Clients that subscribe, publish and leave at random members.

use super::{Connection, Frontend};
use crate::oracle::Violation;
use crate::oracle::channels::{Message, check};
use crate::oracle::redis::Outcome;
use crate::rng::SimRng;
use crate::workload::redis::Request;
use crate::world::tasks::Task;
use crate::world::{Event, World};
use henge::unstable::message::{ChannelCall, Delivery, SubscriberId, Topic};
use henge::unstable::peer::{Call, Event as PeerEvent};
use henge::unstable::redis::Response;
use std::collections::BTreeSet;

const CHANNELS: u64 = 3;
/// Each topic with the channels that it selects. The first [`CHANNELS`] are not patterns.
const TOPICS: [(&str, &[u64]); 6] =
    [("room0", &[0]), ("room1", &[1]), ("room2", &[2]), ("room[01]", &[0, 1]), ("r*", &[0, 1, 2]), ("*2", &[2])];
/// In a healthy cluster a message or an announcement arrives within this time (microseconds).
const DELIVERY_DELAY_MAX: u64 = 2_000_000;

#[derive(Default)]
pub(super) struct Channels {
    /// By the id of their subscriber.
    subscriptions: Vec<Subscription>,
    publishers: u64,
    /// The messages that must arrive, each with its subscribers.
    promised: Vec<(Message, Vec<usize>)>,
    aborted: Vec<Message>,
    /// The subscribers that their peer has disconnected for missing a message.
    disconnected: BTreeSet<SubscriberId>,
}

struct Subscription {
    node: usize,
    incarnation: u64,
    /// An index of [`TOPICS`].
    topic: usize,
    /// The subscription was confirmed, and its client has not begun to leave.
    is_active: bool,
}

fn topic(index: usize) -> Topic {
    let name = TOPICS[index].0.into();
    if (index as u64) < CHANNELS { Topic::Channel(name) } else { Topic::Pattern(name) }
}

fn command(message: Message) -> String {
    format!("PUBLISH room{} {message}", message.channel)
}

/// A command, a block or a script that publishes the message.
fn random_request(message: Message, rng: &mut SimRng) -> Request {
    let key = format!("announced{}", rng.below(4));
    match rng.weighted(&[8, 1, 1]) {
        0 => command(message).into(),
        1 => Request::Block(vec![format!("INCR {key}"), command(message)]),
        _ => format!("EVAL redis.call('INCR',KEYS[1]);redis.call('PUBLISH','room{}','{message}') 1 {key}", message.channel).into(),
    }
}

impl World {
    pub(super) fn start_channel_turn(&mut self, node: usize, rng: &mut SimRng, on_end: impl FnOnce(&mut World) + 'static) {
        let subscribers = self.subscribers();
        match rng.weighted(&[12, 4, subscribers.len() as u32]) {
            0 => self.start_publisher(node, rng, on_end),
            1 => self.start_subscriber(node, rng.below(TOPICS.len() as u64) as usize, on_end),
            _ => self.end_subscription(*rng.pick(&subscribers), rng.chance(0.5), on_end),
        }
    }

    /// Channels oracle: without faults, no subscriber is disconnected.
    pub(in crate::world) fn on_delivery(&mut self, mut delivery: Delivery) {
        self.take_notices(&mut delivery);
        match delivery {
            Delivery::Messages(fanout) => {
                for subscriber in fanout.audiences.iter().flat_map(|(_, subscribers)| subscribers) {
                    let payloads = fanout.messages.iter().map(|message| message.payload.clone());
                    self.deliveries.entry(*subscriber).or_default().extend(payloads);
                }
            }
            Delivery::Gap(subscribers) => {
                if self.plan.is_fault_free() && !subscribers.is_empty() {
                    self.violations.push(Violation::new("channels", format!("{subscribers:?} were disconnected without a fault")));
                }
                self.redis.channels.disconnected.extend(subscribers);
            }
        }
    }

    /// True if the subscriber has been disconnected since the last call.
    pub(crate) fn take_disconnection(&mut self, subscriber: SubscriberId) -> bool {
        self.redis.channels.disconnected.remove(&subscriber)
    }

    /// The active subscribers whose process still serves them.
    fn subscribers(&self) -> Vec<usize> {
        let subscriptions = &self.redis.channels.subscriptions;
        Vec::from_iter((0..subscriptions.len()).filter(|id| {
            let Subscription { node, incarnation, is_active, .. } = subscriptions[*id];
            let machine = &self.nodes[node];
            let is_connected = is_active && !self.redis.channels.disconnected.contains(&SubscriberId(*id as u64));
            is_connected && machine.incarnation == incarnation && machine.peer.is_some() && machine.is_member && !machine.stopping
        }))
    }

    fn subscribers_of(&self, channel: u64) -> Vec<usize> {
        let selects = |id: &usize| TOPICS[self.redis.channels.subscriptions[*id].topic].1.contains(&channel);
        self.subscribers().into_iter().filter(selects).collect()
    }

    fn start_subscriber(&mut self, node: usize, index: usize, on_end: impl FnOnce(&mut World) + 'static) {
        let subscriptions = &mut self.redis.channels.subscriptions;
        let id = subscriptions.len();
        subscriptions.push(Subscription { node, incarnation: self.nodes[node].incarnation, topic: index, is_active: false });

        let subscribe = async move |task: Task| {
            let call = ChannelCall::Subscribe(SubscriberId(id as u64), vec![topic(index)]);
            if task.call_locally(Call::Channels(call)).await.into_channel_reply().is_ok() {
                task.effect(move |world| world.redis.channels.subscriptions[id].is_active = true);
            } else {
                disconnect(&task, id);
            }
        };
        self.spawn_then(node, subscribe, on_end);
    }

    fn end_subscription(&mut self, id: usize, unsubscribes: bool, on_end: impl FnOnce(&mut World) + 'static) {
        let subscription = &mut self.redis.channels.subscriptions[id];
        subscription.is_active = false;
        let node = subscription.node;
        let call = ChannelCall::Unsubscribe(SubscriberId(id as u64), vec![topic(subscription.topic)]);

        let leave = async move |task: Task| {
            if !unsubscribes || task.call_locally(Call::Channels(call)).await.into_channel_reply().is_err() {
                disconnect(&task, id);
            }
        };
        self.spawn_then(node, leave, on_end);
    }

    fn new_publisher(&mut self) -> u64 {
        self.redis.channels.publishers += 1;
        self.redis.channels.publishers
    }

    /// Sends a few messages on one connection, in pipelines of a random depth.
    fn start_publisher(&mut self, node: usize, rng: &mut SimRng, on_end: impl FnOnce(&mut World) + 'static) {
        let publisher = self.new_publisher();
        let messages =
            Vec::from_iter((0..rng.between(1, 8)).map(|index| Message { channel: rng.below(CHANNELS), publisher, index }));
        let requests = Vec::from_iter(messages.iter().map(|message| random_request(*message, rng)));
        let audiences = Vec::from_iter(messages.iter().map(|message| self.subscribers_of(message.channel)));
        let depth = rng.log_uniform(1, 8) as usize;

        let publish = async move |task: Task| {
            let mut connection = Connection::new(&Frontend::new(task.clone()));
            let mut responses = Vec::new();
            for pipeline in requests.chunks(depth) {
                responses.extend(connection.pipeline(pipeline, |_, _| {}).await);
            }

            for ((message, audience), response) in messages.into_iter().zip(audiences).zip(responses) {
                task.effect(move |world| match response.into() {
                    Outcome::Replied(_) if world.plan.is_fault_free() => world.promise_delivery(message, audience),
                    Outcome::Refused => world.redis.channels.aborted.push(message),
                    Outcome::Replied(_) | Outcome::Unknown => {}
                });
            }
        };
        self.spawn_then(node, publish, on_end);
    }

    fn promise_delivery(&mut self, message: Message, audience: Vec<usize>) {
        let index = self.redis.channels.promised.len();
        self.redis.channels.promised.push((message, audience));
        self.after(DELIVERY_DELAY_MAX, Event::Resume { client: index, step: World::check_delivery });
    }

    /// Channels oracle: a message has reached the subscribers that were confirmed before it was sent, and have not left since.
    fn check_delivery(&mut self, index: usize) {
        let (message, audience) = &self.redis.channels.promised[index];
        let payload = message.to_string().into();

        for id in self.subscribers().into_iter().filter(|id| audience.contains(id)) {
            if !self.deliveries.get(&SubscriberId(id as u64)).is_some_and(|payloads| payloads.contains(&payload)) {
                let peer = &self.nodes[self.redis.channels.subscriptions[id].node].name;
                self.violations.push(Violation::new("channels", format!("subscriber {id} at {peer} has missed {message}")));
            }
        }
    }

    /// Channels oracle: after healing, every member counts and reaches exactly the remaining subscribers.
    pub(super) fn audit_channels(&mut self) {
        if self.redis.channels.subscriptions.is_empty() {
            return;
        }

        self.run_to(self.time + DELIVERY_DELAY_MAX);
        for node in self.contacts() {
            self.publish_to_all_channels(node);
        }
        self.run_to(self.time + DELIVERY_DELAY_MAX);

        for (SubscriberId(id), payloads) in &self.deliveries {
            let Channels { subscriptions, aborted, .. } = &self.redis.channels;
            let result = check(payloads, TOPICS[subscriptions[*id as usize].topic].1, aborted);
            self.violations.extend(result.err().map(|what| Violation::new("channels", format!("subscriber {id}: {what}"))));
            self.stats.deliveries += payloads.len() as u64;
        }
    }

    fn publish_to_all_channels(&mut self, node: usize) {
        for channel in 0..CHANNELS {
            let message = Message { channel, publisher: self.new_publisher(), index: 0 };
            let audience = self.subscribers_of(channel);

            let reply = self.run_task(node, async move |task| Connection::new(&Frontend::new(task)).send(command(message)).await);
            if self.violations.is_empty() && reply != Some(Response::Integer(audience.len() as i64)) {
                let what = format!("{} counts {reply:?} receivers of {message}, instead of {audience:?}", self.nodes[node].name);
                self.violations.push(Violation::new("channels", what));
            }
            self.promise_delivery(message, audience);
        }
    }
}

fn disconnect(task: &Task, id: usize) {
    let node = task.node;
    task.effect(move |world| world.step(node, PeerEvent::SubscriberGone(SubscriberId(id as u64))));
}
