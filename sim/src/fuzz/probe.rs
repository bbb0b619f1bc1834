//! Runs one input, catching panics, measuring memory and checking the target's property.

use super::Target;
use super::corpus::hex;
use std::any::Any;
use std::cell::RefCell;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Once;
use twox_hash::XxHash3_64;

/// The equivalence class of a decoding result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// Decoded to a value of this class.
    Accepted(u64),
    /// Rejected with an error of this class.
    Rejected(u64),
}

/// A property that must hold for every input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Property {
    /// No panic.
    NoPanic,
    /// No more memory than the input's length allows.
    Memory,
    /// The target-specific check.
    TargetCheck,
}

/// A property violation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    /// The violated property.
    pub property: Property,
    /// Description of the violation.
    pub message: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let property = match self.property {
            Property::NoPanic => "panic",
            Property::Memory => "memory limit exceeded",
            Property::TargetCheck => "check failed",
        };
        write!(f, "{property}: {}", self.message)
    }
}

/// Measures a decoder's peak memory.
#[derive(Default, Debug)]
pub struct Probe {
    memory: u64,
}

impl Probe {
    /// Runs `decode`. Its peak memory, including the result, counts against the target's limit.
    pub fn decode<T>(&mut self, decode: impl FnOnce() -> T) -> T {
        let mut result = None;
        // Unwinding through `measure` would leave the measurement running.
        let info = allocation_counter::measure(|| result = Some(catch_unwind(AssertUnwindSafe(decode))));
        self.memory = self.memory.max(info.bytes_max);
        match result.expect("the closure ran") {
            Ok(value) => value,
            Err(panic) => resume_unwind(panic),
        }
    }
}

thread_local! {
    /// The target and input currently running on this thread.
    static CURRENT_INPUT: RefCell<Option<(&'static str, Vec<u8>)>> = const { RefCell::new(None) };
    /// The last panic message on this thread.
    static PANIC_MESSAGE: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Runs one input. Returns its outcome or failure, and the peak decoding memory in bytes.
pub fn run_input(target: &Target, input: &[u8]) -> (Result<Outcome, Failure>, u64) {
    let mut probe = Probe::default();
    CURRENT_INPUT.with_borrow_mut(|current| {
        let (name, bytes) = current.get_or_insert_default();
        *name = target.name;
        bytes.clear();
        bytes.extend_from_slice(input);
    });
    let result = catch_unwind(AssertUnwindSafe(|| (target.check)(input, &mut probe)));
    CURRENT_INPUT.with_borrow_mut(|current| *current = None);
    let max = (target.memory_max)(input.len()) as u64;
    let result = match result {
        Err(panic) => Err(Failure { property: Property::NoPanic, message: panic_message(panic.as_ref()) }),
        Ok(Err(message)) => Err(Failure { property: Property::TargetCheck, message }),
        Ok(Ok(_)) if probe.memory > max => {
            let message = format!("{} bytes for a {}-byte input; the limit is {max}", probe.memory, input.len());
            Err(Failure { property: Property::Memory, message })
        }
        Ok(Ok(outcome)) => Ok(outcome),
    };
    (result, probe.memory)
}

fn panic_message(panic: &dyn Any) -> String {
    let recorded = PANIC_MESSAGE.take();
    match panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied()) {
        _ if !recorded.is_empty() => recorded,
        Some(text) => text.into(),
        None => "panic without a message".into(),
    }
}

/// Installs a hook that records a target's panic instead of printing it. With `panic = "abort"`, prints the panic and a command to
/// reproduce it.
pub fn install_panic_hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let previous_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            let current = CURRENT_INPUT.with_borrow(Clone::clone);
            match current {
                None => previous_hook(info),
                Some((name, input)) if cfg!(panic = "abort") => {
                    previous_hook(info);
                    eprintln!("{name} panicked; find its shortest input with: {}", repro_command(name, &input));
                }
                Some(_) => PANIC_MESSAGE.with_borrow_mut(|recorded| *recorded = info.to_string()),
            }
        }));
    });
}

/// The command that reruns an input in a build that unwinds on panic.
pub fn repro_command(name: &str, input: &[u8]) -> String {
    format!("cargo run -p sim -- fuzz --target {name} --input {}", hex(input))
}

/// Hashes `text`, without digits and up to its first quote, together with the bit lengths of `sizes`.
pub fn outcome_class(text: &str, sizes: &[usize]) -> u64 {
    let plain = text.bytes().take_while(|byte| !matches!(byte, b'"' | b'\'' | b'`')).filter(|byte| !byte.is_ascii_digit());
    let sizes = sizes.iter().map(|size| usize::BITS.saturating_sub(size.leading_zeros()) as u8 | 0x80);
    let bytes: Vec<u8> = plain.take(64).chain(sizes).collect();
    XxHash3_64::oneshot(&bytes)
}
