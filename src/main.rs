//! The `henge` binary.

/// Requests make many small allocations, which mimalloc serves much faster than the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    henge::unstable::shorten_purge_delay();
    #[cfg(henge_broken)]
    enable_mutant_from_env();
    std::process::ExitCode::from(henge::cli::main())
}

/// Enables the mutant named by `HENGE_BROKEN`.
#[cfg(henge_broken)]
fn enable_mutant_from_env() {
    use henge::broken::{Rule, break_rule};
    if let Ok(requested) = std::env::var("HENGE_BROKEN") {
        let found = Rule::ALL.iter().find(|(name, ..)| *name == requested);
        let (.., rule) = found.unwrap_or_else(|| panic!("unknown mutant in HENGE_BROKEN: {requested}"));
        break_rule(Some(*rule));
    }
}
