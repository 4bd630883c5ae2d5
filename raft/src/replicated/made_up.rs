//! Outcomes of tasks that are made from their schemas, for `check` and for the simulator.

use std::time::Duration;

use fastrand::Rng;
use schemars::SchemaGenerator;
use serde_json::{Value, json};
use traitwire::codegen::SchemaOf;
use traitwire::schema::generator::{Document, Generator, Origin};
use traitwire::sync::Mutex;

use crate::rsm::Digest;
use crate::rsm::machine::task::{Attempted, TaskFunction, TaskType};

/// How many values are made for one outcome. A type may refuse values that its schema allows.
const TRIES_MAX: usize = 20;

/// A provider answers what it likes, so this share of the values are empty, largest or odd.
const EDGE_PERCENT: u8 = 20;
const LONG_TEXT_CHARS: usize = 300;

/// The longest time that an attempt takes in the simulator.
const ATTEMPT_TIME_MAX: Duration = Duration::from_millis(300);

/// Makes up what the function of one task returns in the end.
pub(super) struct Outcomes {
    pub(super) declared: TaskType,
    reply: Document,
    error: Option<Document>,
}

impl Outcomes {
    pub(super) fn new(declared: TaskType) -> Self {
        let method = declared.method;
        Self { declared, reply: document(method.reply), error: method.error.map(|error| document(error.schema)) }
    }

    /// Half are successes, a quarter errors of the task's own type, and a quarter have used up their attempts. Values
    /// of `arguments` may occur in them, as an amount does in a receipt.
    pub(super) fn make(&self, seed: u64, arguments: &str) -> Attempted {
        let mut random = Rng::with_seed(seed);
        let made = match (random.u8(..4), &self.error) {
            (0, _) => None,
            (1, Some(error)) => self.result("Err", error, random.u64(..), arguments),
            _ => self.result("Ok", &self.reply, random.u64(..), arguments),
        };
        made.unwrap_or_else(|| Attempted::GivenUp(self.declared.given_up("the failure is made up")))
    }

    fn result(&self, variant: &str, document: &Document, seed: u64, arguments: &str) -> Option<Attempted> {
        let mut generator = Generator::new(seed, EDGE_PERCENT, LONG_TEXT_CHARS);
        generator.remember(&serde_json::from_str(arguments).unwrap_or_default(), Origin::Caller);
        for _ in 0..TRIES_MAX {
            let json = json!({ variant: generator.value(document).ok()? }).to_string();
            // A failed call is tried again, and a result that cannot be stored never reaches `then`.
            let attempted = (self.declared.read_result)(self.declared.method, &json);
            if matches!(attempted, Some(Attempted::Succeeded(Ok(_)) | Attempted::Refused(Ok(_)))) {
                return attempted;
            }
        }
        None
    }
}

fn document(schema_of: SchemaOf) -> Document {
    let mut generator = SchemaGenerator::default();
    let mut schema = schema_of(&mut generator);
    schema.insert("$defs".to_owned(), Value::Object(generator.take_definitions(true)));
    Document::new(schema.as_value())
}

/// The function of a task for the simulator. Each attempt takes a while, and a first one may fail. Attempts with the
/// same key and arguments end alike, as at a provider that drops copies.
pub fn made_up_function(declared: TaskType, seed: u64) -> TaskFunction {
    let outcomes = Mutex::new(Outcomes::new(declared));
    Box::new(move |task, arguments| {
        let seed = Digest::hash(seed, format!("{} {}", declared.method.name, task.key()).as_bytes());
        let mut random = Rng::with_seed(seed ^ u64::from(task.attempt()));
        let attempted = if task.attempt() == 1 && random.u8(..4) == 0 {
            Attempted::failed("the failure is made up")
        } else {
            outcomes.lock().make(seed, arguments)
        };
        let time = ATTEMPT_TIME_MAX.mul_f64(random.f64());
        Box::pin(async move {
            tokio::time::sleep(time).await;
            attempted
        })
    })
}
