//! Generates the manual's list of commands from the table.

use super::command::Command;
use super::property::Group;
use crate::ops::testing::MockBackend;

const PAGE: &str = include_str!("../../../../docs/reference/commands.md");
const INTRODUCTION: &str = "\
# Redis commands

This list is generated from henge's table of commands. [Using henge as Redis](../use/redis.md#commands) has the exceptions among
their options and subcommands, and [The serial port](../use/serial.md) compares the two ports.

On the sharded port, a command with † needs keys that share a `{hash tag}`, or [`--resp-allow`](../use/redis.md#optional-commands).

| Group | Both ports | Only the sharded port | Only the serial port |
|---|---|---|---|
";
const GROUPS: [(Group, &str); 16] = [
    (Group::Generic, "Keys"),
    (Group::Strings, "Strings"),
    (Group::Bitmaps, "Bitmaps"),
    (Group::HyperLogLogs, "HyperLogLog"),
    (Group::Hashes, "Hashes"),
    (Group::Sets, "Sets"),
    (Group::SortedSets, "Sorted sets"),
    (Group::Geo, "Geospatial indexes"),
    (Group::Lists, "Lists"),
    (Group::Streams, "Streams"),
    (Group::Json, "JSON"),
    (Group::Transactions, "Transactions"),
    (Group::Scripting, "Scripts"),
    (Group::PubSub, "Pub/sub"),
    (Group::Connection, "Connection"),
    (Group::Server, "Server"),
];

/// The commands that work on exactly these ports: the sharded one, and the serial one.
fn on_ports(ports: [bool; 2]) -> impl Iterator<Item = &'static Command<MockBackend>> {
    Command::ALL.iter().filter(move |command| [false, true].map(|is_serial| command.refusal(is_serial).is_none()) == ports)
}

fn list(commands: impl Iterator<Item = &'static Command<MockBackend>>) -> String {
    let label =
        |command: &Command<_>| command.name.to_uppercase() + if command.is_restricted_on_sharded_port() { "†" } else { "" };
    Vec::from_iter(commands.map(label)).join(" ")
}

fn render() -> String {
    let mut page = INTRODUCTION.to_string();
    for (group, title) in GROUPS {
        let in_group = |ports| list(on_ports(ports).filter(|command| command.group == group));
        page += &format!("| {title} | {} |\n", [[true, true], [true, false], [false, true]].map(in_group).join(" | "));
    }

    page += "\n## Not supported\n\nThese administer a Redis server, span databases or belong to a module. Each error has the reason.\n\n";
    page + &format!("| Neither port |\n|---|\n| {} |\n", list(on_ports([false, false])))
}

#[test]
fn the_manual_lists_every_command_with_its_ports() {
    let page = render();
    for name in Command::<MockBackend>::names() {
        assert!(page.split([' ', '†']).any(|word| word == name.to_uppercase()), "the group of {name} is missing");
    }
    assert!(PAGE == page, "docs/reference/commands.md is out of date; replace it with:\n\n{page}");
}
