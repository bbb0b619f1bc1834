//! The `henge` binary.

/// Requests make many small allocations, which mimalloc serves much faster than the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    #[cfg(henge_broken)]
    enable_mutant_from_env();
    #[cfg(henge_broken)]
    hold_ballast_from_env();
    std::process::ExitCode::from(henge::unstable::cli::main())
}

/// Enables the mutant named by `HENGE_BROKEN`.
#[cfg(henge_broken)]
fn enable_mutant_from_env() {
    use henge::unstable::broken::{Rule, break_rule};
    if let Ok(requested) = std::env::var("HENGE_BROKEN") {
        let found = Rule::ALL.iter().find(|(name, ..)| *name == requested);
        let (.., rule) = found.unwrap_or_else(|| panic!("unknown mutant in HENGE_BROKEN: {requested}"));
        break_rule(Some(*rule));
    }
}

/// Keeps as many bytes resident as the file named by `HENGE_BALLAST` says. They stand for memory that every account has missed.
#[cfg(henge_broken)]
fn hold_ballast_from_env() {
    let Some(path) = std::env::var_os("HENGE_BALLAST") else { return };
    std::thread::spawn(move || {
        let mut ballast: Vec<u8> = Vec::new();
        loop {
            let bytes = std::fs::read_to_string(&path).ok().and_then(|text| text.parse().ok()).unwrap_or(0);
            if ballast.len() != bytes {
                ballast = std::hint::black_box(vec![1; bytes]);
            }
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    });
}
