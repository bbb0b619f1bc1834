//! The `henge` binary.

/// Requests make many small allocations, which mimalloc serves much faster than the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    #[cfg(henge_broken)]
    break_what_is_named();
    std::process::ExitCode::from(henge::cli::main())
}

/// Enables the mutant named by `HENGE_BROKEN`.
#[cfg(henge_broken)]
fn break_what_is_named() {
    use henge::broken::{Rule, break_rule};
    if let Ok(named) = std::env::var("HENGE_BROKEN") {
        let found = Rule::ALL.iter().find(|(name, ..)| *name == named);
        let (.., rule) = found.unwrap_or_else(|| panic!("unknown mutant in HENGE_BROKEN: {named}"));
        break_rule(Some(*rule));
    }
}
