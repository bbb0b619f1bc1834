//! Warnings for flags that `henge up` accepts but cannot apply.

use super::Args;
use crate::cli::layout::plural;
use crate::cli::output;
use crate::membership::Snapshot;
use crate::ring::Change;
use clap::ArgMatches;
use clap::parser::ValueSource;

/// The global flags that only clients use, each with what the user may have meant.
const CLIENT_FLAGS: [(&str, &str); 4] =
    [("peer", "--peers and --base-port"), ("token-file", "--tls"), ("tls-ca", "--tls"), ("in-zone", "--zones")];

/// Warns of flags that only clients use. Their variables get no warning: a shell may export them for the other commands.
pub(super) fn check_client_flags(matches: &ArgMatches) {
    for (flag, alternative) in CLIENT_FLAGS {
        if matches.value_source(&flag.replace('-', "_")) == Some(ValueSource::CommandLine) {
            output::eprint_line(format!("warning: --{flag} has no effect on `henge up`; see {alternative}"));
        }
    }
}

/// Warns of flags for a new cluster that differ from the existing one.
pub(super) fn check_formation(args: &Args, ring: &Snapshot) {
    let [_, replicas] = ring.config.replication_factors(&ring.formed);
    if let Some(wanted) = args.replicas.filter(|wanted| *wanted != replicas) {
        output::eprint_line(format!(
            "warning: --replicas {wanted} has no effect, because this cluster exists and has {}; change that with `henge cluster \
             set --replicas {wanted}`",
            plural(replicas, "replica")
        ));
    }

    let Change::Formed { partitions, .. } = &ring.formed;
    if let Some(wanted) = args.partitions.filter(|wanted| wanted != partitions) {
        output::eprint_line(format!(
            "warning: --partitions {wanted} has no effect, because this cluster exists and has {}; choose another --dir",
            plural(partitions, "partition")
        ));
    }
}
