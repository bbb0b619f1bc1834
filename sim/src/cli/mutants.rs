//! `cargo sim mutants`: mutation testing. Each mutant in `src/broken/` breaks one rule of the store and must be detected by
//! its model or directed run, or by a random seed if it has neither; the report states which.
//!
//! Mutants exist only in builds with `--cfg henge_broken`. Any other build compiles that one (`sim::tooling::build`) and forwards
//! the command to it. Each mutant runs in its own process, so that a failed assertion also counts as detection.

use std::process::ExitCode;

#[cfg(henge_broken)]
pub use enabled::{mutants, replay_directed, with_mutant};
#[cfg(not(henge_broken))]
pub use forwarding::{mutants, replay_directed, with_mutant};

/// Options of `mutants`.
#[cfg_attr(not(henge_broken), expect(dead_code, reason = "the other build reads it, from the same command line"))]
pub struct MutantOptions {
    /// Maximum seeds for a mutant without a model or directed run.
    pub seeds: u64,
    /// The mutants to run; all if empty.
    pub only: Vec<String>,
    /// Run only the mutants that are detected within a few seeds.
    pub is_quick: bool,
    /// Time limit for starting mutants.
    pub seconds: Option<u64>,
    /// Index of the first mutant.
    pub first: usize,
    /// Print a JSON summary as the last line.
    pub json: bool,
}

#[cfg(not(henge_broken))]
mod forwarding {
    use super::{ExitCode, MutantOptions};
    use sim::tooling::build::Build;

    pub fn mutants(_: &MutantOptions) -> ExitCode {
        forward()
    }

    pub fn replay_directed(_: u64, _: &str) -> ExitCode {
        forward()
    }

    /// Runs `work`, or forwards the command to the mutant build if a mutant is given.
    pub fn with_mutant(mutant: Option<&str>, work: impl FnOnce() -> ExitCode) -> ExitCode {
        if mutant.is_some() { forward() } else { work() }
    }

    /// Reruns the command line in the mutant build.
    fn forward() -> ExitCode {
        let run = |built: Build| {
            let mut cargo = built.cargo_with_mutants("run");
            cargo.args(["--package", "sim", "--"]).args(std::env::args_os().skip(1)).status().map_err(|error| error.to_string())
        };
        match Build::current().and_then(run) {
            Ok(status) if status.success() => ExitCode::SUCCESS,
            Ok(_) => ExitCode::FAILURE,
            Err(error) => {
                eprintln!("cannot run cargo to build the mutants: {error}");
                ExitCode::FAILURE
            }
        }
    }
}

#[cfg(henge_broken)]
mod enabled {
    use super::{ExitCode, MutantOptions};
    use crate::cli::seeds::{cores, finish};
    use henge::unstable::broken::{Rule, Suite, break_rule};
    use rustix::process::Signal;
    use sim::model::{self, Failure};
    use sim::plan::EnvBug;
    use sim::plan::features::MUTANT_SEEDS;
    use sim::runner::batch::{install_panic_hook, run_seeds};
    use sim::runner::case::run;
    use sim::runner::tally::Tally;
    use sim::scenarios::directed::{DIRECTED, Directed};
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Command, ExitStatus};
    use std::time::Instant;

    /// Seeds per directed run.
    const DIRECTED_SEEDS: u64 = 3;
    /// The seeds within which a directed run must detect its mutant. Some runs only make a race likely.
    const DETECTING_SEEDS: u64 = 16;
    /// Exit code after a panic on the main thread.
    const PANICKED: i32 = 101;
    /// Set in the environment of the process that runs one mutant.
    const CHILD_VARIABLE: &str = "HENGE_SIM_MUTANT_CHILD";
    /// Violation messages are truncated to this many characters.
    const MESSAGE_MAX: usize = 110;

    pub fn mutants(options: &MutantOptions) -> ExitCode {
        let is_child = std::env::var_os(CHILD_VARIABLE).is_some();
        match &options.only[..] {
            [name] if !options.json && (is_child || name == "none") => run_one(name, options.seeds),
            _ => run_each(options),
        }
    }

    /// Runs `work` with the given mutant enabled.
    pub fn with_mutant(mutant: Option<&str>, work: impl FnOnce() -> ExitCode) -> ExitCode {
        let Some(name) = mutant else { return work() };
        let Ok(rule) = parse_rule(name) else { return unknown(name) };
        break_rule(rule);
        work()
    }

    pub fn replay_directed(seed: u64, name: &str) -> ExitCode {
        let Ok(rule) = parse_rule(name) else { return unknown(name) };
        break_rule(rule);
        let Some(directed) = DIRECTED.iter().find(|directed| rule.is_some_and(|rule| directed.detects.contains(&rule))) else {
            eprintln!("the mutant {name} has no directed run");
            return ExitCode::from(2);
        };
        let violations = (directed.run)(seed, true);
        violations.iter().for_each(|violation| println!("VIOLATED {violation}"));
        if violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    fn parse_rule(name: &str) -> Result<Option<Rule>, ()> {
        match Rule::ALL.iter().find(|(known, ..)| *known == name) {
            Some((.., rule)) => Ok(Some(*rule)),
            None if name == "none" => Ok(None),
            None => Err(()),
        }
    }

    fn module_of(name: &str) -> &'static str {
        Rule::ALL.iter().find(|(known, ..)| *known == name).map_or("", |(_, module, _)| module)
    }

    fn unknown(name: &str) -> ExitCode {
        let known: Vec<&str> = Rule::ALL.iter().map(|(name, ..)| *name).collect();
        eprintln!("unknown mutant {name:?}; expected one of: {}, none", known.join(", "));
        ExitCode::from(2)
    }

    /// Runs each mutant in its own process.
    fn run_each(options: &MutantOptions) -> ExitCode {
        let Ok(program) = std::env::current_exe() else {
            eprintln!("cannot locate the current executable");
            return ExitCode::FAILURE;
        };
        if let Some(name) = options.only.iter().find(|name| parse_rule(name).is_err()) {
            return unknown(name);
        }

        let started = Instant::now();
        let chosen: Vec<&str> = match (&options.only[..], options.is_quick) {
            ([], false) => Rule::ALL.iter().map(|(name, ..)| *name).collect(),
            ([], true) => Rule::ALL.iter().filter(|(.., rule)| rule.suite() == Suite::Gate).map(|(name, ..)| *name).collect(),
            (only, _) => only.iter().map(String::as_str).filter(|name| *name != "none").collect(),
        };
        let seeds = if options.is_quick { MUTANT_SEEDS } else { options.seeds }.to_string();
        let first = options.first.checked_rem(chosen.len()).unwrap_or_default();
        let order = chosen[first..].iter().chain(&chosen[..first]).copied();
        // The control takes far longer than one mutant.
        let control = if options.only.len() == 1 && !options.json { None } else { Some("none") };
        let mut line = Tally::default();
        println!("| mutant | module | found by | seeds | seconds | violation |\n|---|---|---|---|---|---|");
        for name in control.into_iter().chain(order) {
            if options.seconds.is_some_and(|seconds| started.elapsed().as_secs() >= seconds) {
                break;
            }
            let output =
                Command::new(&program).env(CHILD_VARIABLE, "1").args(["mutants", "--only", name, "--seeds", &seeds]).output();
            let Ok(output) = output else {
                line.add_violations([format!("cannot start a process for {name}")]);
                break;
            };
            print!("{}", String::from_utf8_lossy(&output.stdout));
            let stderr = String::from_utf8_lossy(&output.stderr);
            let is_found_by_assertion = name != "none" && has_panicked(output.status);
            if is_found_by_assertion {
                println!("{}", panic_row(name, &stderr));
            }
            let is_valid = output.status.success() || is_found_by_assertion;
            line.planted_tried += u64::from(name != "none");
            line.planted_found += u64::from(name != "none" && is_valid);
            if !is_valid {
                eprint!("{stderr}");
                line.add_violations([match name {
                    name if output.status.signal().is_some() => format!("the process for {name} ended with {}", output.status),
                    "none" => "the control failed: a violation occurred without a mutant".to_string(),
                    name => format!("the mutant {name} was not found"),
                }]);
            }
        }
        line.seconds = started.elapsed().as_secs();
        println!("\n{} of {} mutants found", line.planted_found, line.planted_tried);
        finish(&line, &line.violated, options.json)
    }

    /// A release build aborts on a panic. Other signals, such as an out-of-memory kill, say nothing about the mutant.
    fn has_panicked(status: ExitStatus) -> bool {
        status.code() == Some(PANICKED) || status.signal() == Some(Signal::ABORT.as_raw())
    }

    fn panic_row(name: &str, stderr: &str) -> String {
        let seed = stderr.lines().find_map(|line| line.strip_prefix("seed ")?.split(' ').next()?.parse::<u64>().ok());
        let module = module_of(name);
        // The panic hook prints the location, and then the message.
        let message = stderr.lines().skip_while(|line| !line.contains("panicked at")).nth(1).map(truncate).unwrap_or_default();
        match seed {
            Some(seed) => format!("| {name} | {module} | seed {seed} | {} | | assertion: {message} |", seed + 1),
            None => format!("| {name} | {module} | an assertion | | | {message} |"),
        }
    }

    fn run_one(name: &str, seeds: u64) -> ExitCode {
        let Ok(rule) = parse_rule(name) else { return unknown(name) };
        break_rule(rule);
        install_panic_hook();
        let Some(rule) = rule else { return run_control() };
        let model = model::MUTANTS.iter().find(|(known, _)| *known == rule);
        let mut runs = DIRECTED.iter().filter(|directed| directed.detects.contains(&rule)).peekable();
        let is_found = match (model, runs.peek()) {
            (None, None) => search_seeds(name, rule, seeds),
            _ => runs.all(|directed| run_directed(name, rule, directed)) && model.is_none_or(|(_, case)| run_model(name, case)),
        };
        if is_found { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    /// Prints the row for a directed run, and returns whether it detects the mutant.
    fn run_directed(name: &str, rule: Rule, directed: &Directed) -> bool {
        let started = Instant::now();
        let found = (0..DETECTING_SEEDS).find_map(|seed| Some((seed, (directed.run)(seed, false).into_iter().next()?)));
        let (module, seconds) = (module_of(name), started.elapsed().as_secs_f64());
        let Some((seed, violation)) = found.filter(|(_, violation)| violation.oracle != "scenario") else {
            println!("| {name} | {module} | NOT by its directed run: {} | | {seconds:.1} | |", directed.name);
            return false;
        };

        // The control has not run this seed.
        if seed >= DIRECTED_SEEDS {
            break_rule(None);
            let is_clean = (directed.run)(seed, false).is_empty();
            break_rule(Some(rule));
            if !is_clean {
                println!("| {name} | {module} | NOT: seed {seed} fails without it: {} | | {seconds:.1} | |", directed.name);
                return false;
            }
        }

        let description = truncate(&violation.to_string());
        println!("| {name} | {module} | directed, seed {seed}: {} | | {seconds:.1} | {description} |", directed.name);
        true
    }

    /// Prints the row for a search of random seeds, and returns whether one detects the mutant.
    fn search_seeds(name: &str, rule: Rule, seeds: u64) -> bool {
        let started = Instant::now();
        let found = first_detection(rule, seeds);
        let (module, seconds) = (module_of(name), started.elapsed().as_secs_f64());
        let Some((seed, description)) = found else {
            println!("| {name} | {module} | NOT FOUND | none of {seeds} | {seconds:.1} | |");
            return false;
        };
        println!("| {name} | {module} | seed {seed} | {} | {seconds:.1} | {} |", seed + 1, truncate(&description));
        true
    }

    fn run_model(name: &str, case: &str) -> bool {
        let started = Instant::now();
        let result = model::cases().iter().find(|known| known.name == case).map(model::Case::run);
        let (module, seconds) = (module_of(name), started.elapsed().as_secs_f64());
        let Some(Err(Failure::Counterexample(property, _))) = result else {
            println!("| {name} | {module} | NOT by the model {case} | | {seconds:.1} | |");
            return false;
        };
        println!("| {name} | {module} | model {case} | | {seconds:.1} | {property} |");
        true
    }

    /// The first seed that detects the mutant, and its violation. Skips seeds that also fail without the mutant.
    fn first_detection(rule: Rule, seeds: u64) -> Option<(u64, String)> {
        let mut first = 0;
        loop {
            let summary = run_seeds(first..seeds, cores(), EnvBug::None, false, true);
            let (seed, violations) = summary.failures.first_key_value()?;
            break_rule(None);
            let is_clean = run(*seed, EnvBug::None, false).violations.is_empty();
            break_rule(Some(rule));
            if is_clean {
                return Some((*seed, violations[0].clone()));
            }
            eprintln!("seed {seed} fails without a mutant");
            first = seed + 1;
        }
    }

    /// The control: directed runs must pass with no mutant enabled. [`first_detection`] has the control for seeds.
    fn run_control() -> ExitCode {
        let started = Instant::now();
        let in_directed = DIRECTED.iter().flat_map(|directed| {
            let violations = (0..DIRECTED_SEEDS).flat_map(|seed| (directed.run)(seed, false).into_iter().map(move |it| (seed, it)));
            violations.map(|(seed, violation)| format!("{}, seed {seed}: {violation}", directed.name))
        });
        let failures: Vec<String> = in_directed.collect();
        for failure in &failures {
            eprintln!("{failure}");
        }

        let description = failures.first().map(|description| truncate(description)).unwrap_or_default();
        let seconds = started.elapsed().as_secs_f64();
        let is_clean = failures.is_empty();
        println!("| none | | {} | | {seconds:.1} | {description} |", if is_clean { "no violations" } else { "FOUND" });
        if is_clean { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    fn truncate(description: &str) -> String {
        let description = description.lines().next().unwrap_or_default().replace('|', "/");
        match description.char_indices().nth(MESSAGE_MAX) {
            Some((end, _)) => format!("{}…", &description[..end]),
            None => description,
        }
    }
}
