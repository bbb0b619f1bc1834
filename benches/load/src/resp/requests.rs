//! Chooses and encodes requests.

use crate::Result;
use rand::RngExt;
use rand::distr::weighted::WeightedIndex;
use rand::rngs::ThreadRng;
use std::num::NonZeroUsize;

/// As in redis-benchmark, which therefore finds the keys that this program wrote.
const DIGITS: usize = 12;
const VALUE_BYTES: usize = 100;
/// YCSB's default.
const ZIPF_EXPONENT: f64 = 0.99;
const READ_COMMANDS: [&str; 3] = ["GET", "MGET", "HGETALL"];

#[derive(clap::Args)]
pub struct Workload {
    /// Requests with their shares, such as "95% GET k:# | 5% GET k:#; SET k:# VALUE". # is the key's number, and VALUE is 100 bytes
    script: String,
    /// Number of distinct keys
    #[arg(long, default_value = "50000")]
    keys: NonZeroUsize,
    /// How keys are chosen
    #[arg(long, default_value = "uniform")]
    order: Order,
    /// Requests per pipeline
    #[arg(long, default_value = "16")]
    pipeline: NonZeroUsize,
    /// Stop after this many requests
    #[arg(long)]
    requests: Option<usize>,
    /// A command such as WAITAOF, which ends each pipeline that writes and is not counted
    #[arg(long)]
    after: Option<String>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Order {
    Sequential,
    Uniform,
    Zipfian,
}

enum Keys {
    Sequential(usize),
    Uniform(usize),
    Weighted(WeightedIndex<f64>),
}

/// One pipeline.
#[derive(Default)]
pub struct Batch {
    pub bytes: Vec<u8>,
    pub commands_per_request: Vec<usize>,
    /// Whether the command of `--after` follows the requests.
    pub waits: bool,
}

pub struct Requests {
    templates: Vec<Template>,
    shares: WeightedIndex<u32>,
    after: Option<Template>,
    keys: Keys,
    pipeline: usize,
    sent: usize,
    limit: usize,
    rng: ThreadRng,
}

impl Requests {
    pub fn new(workload: Workload) -> Result<Requests> {
        let mut templates = Vec::new();
        let mut shares: Vec<u32> = Vec::new();
        for request in workload.script.split('|') {
            let (share, commands) = request.split_once('%').unwrap_or(("100", request));
            shares.push(share.trim().parse().map_err(|_| format!("{share}% is not a whole percentage"))?);
            templates.push(Template::parse(commands)?);
        }

        let count = workload.keys.get();
        let keys = match workload.order {
            Order::Sequential => Keys::Sequential(count),
            Order::Uniform => Keys::Uniform(count),
            Order::Zipfian => Keys::Weighted(WeightedIndex::new((1..=count).map(|rank| (rank as f64).powf(-ZIPF_EXPONENT)))?),
        };

        Ok(Requests {
            templates,
            shares: WeightedIndex::new(shares)?,
            after: workload.after.as_deref().map(Template::parse).transpose()?,
            keys,
            pipeline: workload.pipeline.get(),
            sent: 0,
            limit: workload.requests.unwrap_or(usize::MAX),
            rng: rand::rng(),
        })
    }

    /// Replaces `batch` with the next pipeline. Returns false once all requests have been sent.
    pub fn refill(&mut self, batch: &mut Batch) -> bool {
        batch.bytes.clear();
        batch.commands_per_request.clear();

        let mut writes = false;
        for _ in 0..self.pipeline.min(self.limit - self.sent) {
            let key = self.choose_key();
            let template = &self.templates[self.rng.sample(&self.shares)];
            // Values differ, since a store may skip a write that changes nothing.
            template.append(key, self.rng.random::<u32>() as usize, &mut batch.bytes);

            batch.commands_per_request.push(template.commands);
            writes |= template.writes;
            self.sent += 1;
        }

        let after = self.after.as_ref().filter(|_| writes);
        batch.waits = after.is_some();
        if let Some(after) = after {
            batch.bytes.extend_from_slice(after.text.as_bytes());
        }
        !batch.bytes.is_empty()
    }

    fn choose_key(&mut self) -> usize {
        match &self.keys {
            Keys::Sequential(count) => self.sent % count,
            Keys::Uniform(count) => self.rng.random_range(0..*count),
            Keys::Weighted(weights) => self.rng.sample(weights),
        }
    }
}

/// An encoded request, with the offsets of its variable numbers.
#[derive(Default)]
struct Template {
    text: String,
    key_offsets: Vec<usize>,
    value_offsets: Vec<usize>,
    commands: usize,
    writes: bool,
}

impl Template {
    fn parse(commands: &str) -> Result<Template> {
        let key = "#".repeat(DIGITS);
        let value = "x".repeat(VALUE_BYTES);
        let mut template = Template::default();

        for command in commands.replace('#', &key).replace("VALUE", &value).split(';') {
            let words: Vec<&str> = command.split_whitespace().collect();
            template.writes |= !READ_COMMANDS.contains(words.first().ok_or("the script has an empty command")?);
            template.commands += 1;

            template.text += &format!("*{}\r\n", words.len());
            for word in words {
                template.text += &format!("${}\r\n{word}\r\n", word.len());
            }
        }

        template.key_offsets = template.text.match_indices(&key).map(|(offset, _)| offset).collect();
        template.value_offsets = template.text.match_indices(&value).map(|(offset, _)| offset).collect();
        Ok(template)
    }

    fn append(&self, key: usize, value: usize, output: &mut Vec<u8>) {
        let start = output.len();
        output.extend_from_slice(self.text.as_bytes());

        for offset in &self.key_offsets {
            write_digits(key, &mut output[start + offset..]);
        }
        for offset in &self.value_offsets {
            write_digits(value, &mut output[start + offset..]);
        }
    }
}

fn write_digits(mut number: usize, output: &mut [u8]) {
    for digit in output[..DIGITS].iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}
