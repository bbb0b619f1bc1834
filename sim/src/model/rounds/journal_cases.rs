//! The cases whose writes append to a journal.

use super::{Plan, Safeguard, Subject};
use crate::model::{Case, Scenario, Set};

fn journal(prepares: &'static str, writes: &'static str) -> Plan {
    Plan { subject: Subject::Journal, old: "ABC", target: "ABC", prepares, writes, ..Plan::default() }.readers("B")
}

impl Plan {
    fn change(self, old: &'static str, target: &'static str) -> Plan {
        Plan { old, target, ..self }
    }

    fn lagging(self, letters: &str) -> Plan {
        Plan { lagging: Set::named(letters), ..self }
    }

    fn late_request(self) -> Plan {
        Plan { may_delay: true, ..self }
    }

    fn slow_peek(self) -> Plan {
        Plan { has_slow_peek: true, ..self }
    }

    /// Makes the first and the last write attempts of one transaction.
    fn failover(self) -> Plan {
        Plan { attempts: 1 | (1 << (self.writes.len() - 1)), ..self }
    }

    fn upgrade(self) -> Plan {
        Plan { subject: Subject::UpgradedJournal, ..self }.readers("AB")
    }

    /// A loses power, and B seals its clock gap.
    fn seal(self) -> Plan {
        Plan { sealer: "B", ..self.crash("A") }
    }
}

pub(super) fn with_all_rules() -> Vec<Case> {
    let alone = |writes| journal("", writes).readers("A");
    let sweep = Plan { any_holder_proposes: true, ..journal("D", "A") };
    vec![
        alone("AAA").late_settle().quick("append-series"),
        alone("AA").failover().quick("append-retry"),
        journal("B", "AB").quick("append-compete"),
        journal("B", "AA").quick("append-takeover"),
        journal("B", "AB").failover().quick("append-failover"),
        journal("B", "AB").upgrade().quick("append-upgrade"),
        journal("B", "A").seal().quick("append-seal"),
        journal("B", "A").crash("C").quick("append-crash-sender"),
        alone("AA").wipe("C").quick("append-wipe-commit"),
        journal("B", "A").wipe("A").quick("append-wipe-proposer"),
        journal("B", "A").wipe("C").quick("append-wipe-sender"),
        journal("AB", "AAB").change("A", "B").readers("AB").quick("append-move"),
        journal("B", "A").change("ABC", "B").lagging("C").quick("append-shrink"),
        journal("B", "A").slow_peek().quick("append-slow-peek"),
        journal("B", "AAB").readers("").thorough("append-compete-series"),
        journal("AB", "AB").thorough("append-return"),
        journal("B", "AAB").failover().crash("A").thorough("append-failover-crash"),
        journal("B", "AB").failover().wipe("A").thorough("append-failover-wipe"),
        journal("B", "AA").seal().thorough("append-seal-series"),
        journal("B", "A").wipe("AC").late_request().thorough("append-wipe-late-request"),
        journal("B", "AA").wipe("AB").thorough("append-wipe-series"),
        alone("A").change("ABCDE", "ABCDE").quick("append-five-owners"),
        journal("AB", "A").wipe("A").thorough("append-wipe-return"),
        journal("B", "A").crash("A").wipe("C").thorough("append-crash-wipe"),
        journal("B", "A").crash("ABC").slow_peek().thorough("append-slow-peek-crash"),
        journal("B", "A").wipe("AC").slow_peek().thorough("append-slow-peek-wipe"),
        journal("B", "AAB").change("A", "ABC").thorough("append-grow"),
        journal("B", "A").change("ABC", "ABD").lagging("C").thorough("append-replace"),
        journal("D", "AA").change("ABC", "ABD").readers("D").thorough("append-replace-series"),
        sweep.change("ABC", "BCD").readers("D").thorough("append-replace-proposer"),
        journal("D", "A").change("ABC", "ABD").readers("D").wipe("AC").thorough("append-replace-wipe"),
        journal("AC", "A").change("AB", "AC").readers("C").slow_peek().thorough("append-pair-replace"),
    ]
}

pub(super) fn without_one_rule() -> Vec<Case> {
    let series = journal("", "AA").readers("A");
    let takeover = journal("B", "A");
    let compete = journal("B", "AB");
    let moving = journal("B", "AB").change("A", "B");
    vec![
        series.without(Safeguard::RepeatedDeltas).quick("append-no-repeated-deltas"),
        series.without(Safeguard::PrefixQuorum).quick("append-no-prefix-quorum"),
        series.wipe("C").without(Safeguard::PrefixRestart).quick("append-no-prefix-restart"),
        takeover.without(Safeguard::CommitBeforeSettle).quick("append-no-commit-before-settle"),
        series.without(Safeguard::CommitBeforeRead).quick("append-no-commit-before-read"),
        series.without(Safeguard::HeadFromBatch).quick("append-no-head-from-batch"),
        compete.upgrade().without(Safeguard::HeadUpdate).quick("append-no-head-update"),
        compete.failover().without(Safeguard::HeadWriteBack).quick("append-no-head-write-back"),
        series.failover().without(Safeguard::RefusalRound).quick("append-no-refusal-round"),
        compete.failover().without(Safeguard::AppendReceipts).quick("append-no-receipts"),
        takeover.seal().without(Safeguard::SealingRound).quick("append-no-sealing-round"),
        moving.without(Safeguard::Adoption).quick("append-no-transfer"),
        takeover.crash("A").without(Safeguard::ProposerSync).quick("append-no-proposer-sync"),
        takeover.crash("C").without(Safeguard::SenderSync).quick("append-no-sender-sync"),
        takeover.wipe("C").without(Safeguard::SenderIsVoter).quick("append-no-sender-voter"),
        takeover.wipe("C").without(Safeguard::SenderOwnVote).quick("append-no-sender-own-vote"),
        journal("", "A").change("ABCDE", "ABCDE").without(Safeguard::SenderQuorum).quick("append-no-sender-quorum"),
        takeover.wipe("A").late_request().without(Safeguard::CurrentProcess).quick("append-no-current-process"),
        series.without(Safeguard::PeekQuorum).quick("append-no-peek-quorum"),
        series.wipe("C").without(Safeguard::PeekVoters).quick("append-no-peek-voters"),
        moving.without(Safeguard::PeekEpoch).quick("append-no-peek-epoch"),
        series.without(Safeguard::PeekHighestBallot).quick("append-no-peek-ballot"),
        takeover.slow_peek().without(Safeguard::PeekAtHeads).quick("append-no-peek-at-heads"),
    ]
}
