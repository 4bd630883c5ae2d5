//! Rules on keys of real types, and the pool on a base that a test holds still.

use std::cmp::Reverse;
use std::io;
use std::sync::mpsc::RecvError;
use std::sync::{Barrier, RwLock};

use serde_json::{Value, json};

use super::pool::THREADS_MAX;
use super::*;
use crate::rows::base::{Base, TableChanges};
use crate::rows::header::{TableId, TablesHeader};
use crate::rows::key_range::{Bytes, Direction, KeyRange};
use crate::rows::merge::Layer;
use crate::table::Key;

fn key(key: impl Key) -> Bytes {
    let mut bytes = Vec::new();
    key.write_key(&mut bytes);
    bytes.into()
}

fn row(of: impl Key) -> Lookup {
    Lookup::row(1, &key(of))
}

fn scan(start: Bytes, end: Bytes, direction: Direction) -> Lookup {
    Lookup::scan(1, &KeyRange { start, end }, direction)
}

fn call(arguments: &str) -> Call<'_> {
    Call { method: "shop.order", arguments, caller: Some("ada") }
}

/// The arguments and the lookups of the call with a number.
type Method = fn(u64) -> (Value, Vec<Lookup>);

/// Shows the rules the calls with these numbers.
fn teach(rules: &mut LearnedRules, method: Method, numbers: std::ops::Range<u64>) {
    for (arguments, lookups) in numbers.map(method) {
        rules.learn(call(&arguments.to_string()), &lookups);
    }
}

fn predict(rules: &LearnedRules, method: Method, number: u64) -> Vec<Lookup> {
    let (arguments, _) = method(number);
    rules.predict(call(&arguments.to_string()))
}

fn name(number: u64) -> String {
    format!("n\0{number}")
}

#[test]
fn three_calls_teach_the_keys_that_come_from_a_call() {
    let methods: [(&str, Method); 14] = [
        ("the only argument", |n| (json!(n), vec![row(n)])),
        ("a negative number", |n| (json!({ "a": -n.cast_signed() }), vec![row(-n.cast_signed())])),
        ("two rows of a tenant", |n| {
            (json!({ "tenant": name(n), "from": n, "to": n + 1 }), vec![row((name(n), n)), row((name(n), n + 1))])
        }),
        ("a tuple", |n| (json!({ "key": [name(n), n] }), vec![row((name(n), n))])),
        ("a field of a field", |n| (json!({ "order": { "id": n, "cents": 5 } }), vec![row(n)])),
        ("the caller", |n| (json!({ "id": n }), vec![row(("ada".to_owned(), n))])),
        ("a variant", |n| (json!({ "id": n }), vec![row((2_u8, Some(n)))])),
        ("reversed", |n| (json!({ "a": name(n), "b": n }), vec![row((Reverse(name(n)), Reverse(n)))])),
        ("a UUID", |n| {
            let uuid = [&[3][..], &u128::from(n).to_be_bytes()].concat();
            (json!({ "id": format!("00000000-0000-0000-0000-{n:012x}") }), vec![Lookup::row(1, &uuid.into())])
        }),
        ("each element of a list", |n| {
            let ids = Vec::from_iter(n..n + 1 + n % 10);
            let lines = Vec::from_iter(ids.iter().map(|id| json!({ "id": id })));
            (json!({ "shop": "a", "lines": lines }), ids.iter().map(|id| row(("a".to_owned(), *id))).collect())
        }),
        ("the page after a cursor", |n| {
            let start = KeyRange::successor(&key((name(n), n)));
            (json!({ "user": name(n), "after": n }), vec![scan(start, KeyRange::all().end, Direction::Forward)])
        }),
        ("the newest of a prefix", |n| {
            let KeyRange { start, end } = KeyRange::with_prefix(&key(name(n)));
            (json!({ "user": name(n) }), vec![scan(start, end, Direction::Reverse)])
        }),
        ("the newest of a range", |n| {
            let end = KeyRange::successor(&key((name(n), u64::MAX)));
            (json!({ "user": name(n) }), vec![scan(key((name(n), 0_u64)), end, Direction::Reverse)])
        }),
        ("the beginning of a text", |n| {
            let text = key(name(n));
            let KeyRange { start, end } = KeyRange::with_prefix(&text[..text.len() - 2]);
            (json!({ "typed": name(n) }), vec![scan(start, end, Direction::Forward)])
        }),
    ];
    for (case, method) in methods {
        let mut rules = LearnedRules::default();
        teach(&mut rules, method, 1_000..1_002);
        assert_eq!(predict(&rules, method, 7_779), [], "{case}");
        teach(&mut rules, method, 1_002..1_003);
        assert_eq!(predict(&rules, method, 7_779), method(7_779).1, "{case}");
    }
}

#[test]
fn no_rule_is_trusted_for_keys_that_come_from_elsewhere() {
    let methods: [(&str, Method); 8] = [
        ("another row", |n| (json!({ "id": n }), vec![row(n * 7)])),
        ("partly another row", |n| (json!({ "id": n }), vec![row((n, n * 7))])),
        ("always the same", |n| (json!({ "id": n }), vec![row(1_u8)])),
        ("a table for each tenant", |n| (json!({ "id": n }), vec![Lookup::row(n % 50, &key(n))])),
        ("a long text", |n| (json!({ "id": name(n).repeat(500) }), vec![row(name(n).repeat(500))])),
        ("below a long name", |n| (json!({ "k".repeat(100): n }), vec![row(n)])),
        ("deep down", |n| (json!([[[[[[[[n]]]]]]]]), vec![row(n)])),
        ("large arguments", |n| (json!({ "id": n, "body": "v".repeat(300_000) }), vec![row(n)])),
    ];
    for (case, method) in methods {
        let mut rules = LearnedRules::default();
        teach(&mut rules, method, 1_000..1_020);
        assert_eq!(rules.trusted_count(), 0, "{case}");
        assert_eq!(predict(&rules, method, 7_779), [], "{case}");
    }
}

#[test]
fn a_rule_goes_once_it_is_mostly_wrong() {
    let by_chance: Method = |n| (json!({ "cents": n, "id": n }), vec![row(n)]);
    let usual: Method = |n| (json!({ "cents": 99, "id": n }), vec![row(n)]);
    let after_clear: Method = |n| (json!({ "cents": 99, "id": n }), vec![Lookup::row(2, &key(n))]);
    let mut rules = LearnedRules::default();
    teach(&mut rules, by_chance, 1_000..1_100);
    assert_eq!(predict(&rules, usual, 7), [row(99_u8)]);
    for method in [usual, after_clear] {
        teach(&mut rules, method, 1_000..1_032);
        assert_eq!(predict(&rules, method, 7), method(7).1);
    }

    // Calls that read nothing, as refused ones, change no rule.
    teach(&mut rules, |n| (json!({ "id": n }), Vec::new()), 0..100);
    assert_eq!(predict(&rules, after_clear, 7), after_clear(7).1);
}

#[test]
fn rules_that_never_apply_again_make_room() {
    let mut rules = LearnedRules::default();
    teach(&mut rules, |n| (json!({ name(n): n }), vec![row(n)]), 1_000..1_100);
    let usual: Method = |n| (json!({ "id": n }), vec![row(n)]);
    teach(&mut rules, usual, 1_000..1_003);
    assert_eq!(predict(&rules, usual, 7), [row(7_u8)]);
}

#[test]
fn only_the_beginning_of_a_long_list_is_looked_at() {
    let mut rules = LearnedRules::default();
    teach(&mut rules, |n| (json!([{ "id": n }]), vec![row(n)]), 1_000..1_003);
    let mut elements = vec![json!(0); LOOKUPS_PER_CALL_MAX - 1];
    elements.extend([json!({ "id": 7 }), json!({ "id": 8 })]);
    assert_eq!(rules.predict(call(&json!(elements).to_string())), [row(7_u8)]);
}

#[test]
fn any_bytes_as_a_key_teach_only_rules_that_give_those_bytes() {
    let mut random = fastrand::Rng::with_seed(1);
    let arguments = json!({ "a": 0, "b": [1, -1, { "c": "" }], "d": "\0", "e": true, "f": 0.5 });
    let values = arguments::parse(call(&arguments.to_string())).unwrap();
    let possible = rule::PossibleParts::of(&values);
    let mut explained = 0;
    for _ in 0..20_000 {
        let bytes = (0..random.usize(..7)).map(|_| random.choice([0, 1, 2, 0x7f, 0x80, 0x81, 0xfd, 0xff]).unwrap());
        let lookup = Lookup::row(1, &Vec::from_iter(bytes).into());
        if let Some(rule) = rule::Rule::explain(&lookup, &possible) {
            assert!(rule.predict(&values).any(|predicted| predicted == lookup), "{lookup:?}: {rule:?}");
            explained += 1;
        }
    }
    assert!(explained > 100, "{explained}");
}

/// A base whose reads wait while a test holds `hold`. The first [`THREADS_MAX`] also wait for each other and the test,
/// if there is a `meeting`.
#[derive(Default)]
struct HeldView {
    block_bytes: u64,
    meeting: Option<Barrier>,
    hold: RwLock<()>,
    begun: Mutex<Vec<Lookup>>,
    is_damaged: bool,
}

impl BaseView for HeldView {
    fn index(&self) -> Index {
        1
    }

    fn get(&self, _: TableId, _: &Bytes) -> io::Result<Option<Bytes>> {
        unreachable!("the pool takes no row")
    }

    fn iter(self: Arc<Self>, _: TableId, _: &KeyRange, _: Direction) -> Layer {
        unreachable!("the pool takes no row")
    }

    fn warm(&self, lookup: &Lookup) -> io::Result<()> {
        let mut begun = self.begun.lock();
        begun.push(lookup.clone());
        let is_among_first = begun.len() <= THREADS_MAX;
        drop(begun);
        if is_among_first && let Some(meeting) = &self.meeting {
            meeting.wait();
        }
        drop(self.hold.read());
        if self.is_damaged { Err(io::ErrorKind::InvalidData.into()) } else { Ok(()) }
    }

    fn warmed_bytes(&self, _: &Lookup) -> u64 {
        self.block_bytes
    }
}

struct HeldBase(Arc<HeldView>);

impl Base for HeldBase {
    fn view(&self) -> Arc<dyn BaseView> {
        self.0.clone()
    }

    fn write(&self, _: Index, _: &TablesHeader, _: TableChanges<'_>) -> io::Result<()> {
        unreachable!("nothing is written")
    }

    fn fork(&self, _: &str) -> io::Result<Box<dyn Base>> {
        unreachable!("nothing is written")
    }
}

/// A node that has learned that each call reads the rows of a list.
struct Rig {
    read_ahead: ReadAhead,
    view: Arc<HeldView>,
    base: OpenBase,
}

impl Rig {
    fn new(cache_bytes: u64, view: HeldView) -> Self {
        let read_ahead = ReadAhead::new(&Backend::Directory { path: "unused".into(), cache_bytes });
        teach(&mut read_ahead.rules.lock(), |n| (json!([n]), vec![row(n)]), 100..103);
        let view = Arc::new(view);
        let mut base = Backend::Memory.create().expect("memory cannot fail");
        base.base = Box::new(HeldBase(view.clone()));
        Self { read_ahead, view, base }
    }

    /// Plans calls that each read this many rows, from the key `first` on.
    fn plan(&self, first: u64, call_count: u64, rows_per_call: u64) -> Plan {
        let list = |call| json!(Vec::from_iter((0..rows_per_call).map(|row| first + call * rows_per_call + row)));
        let arguments = Vec::from_iter((0..call_count).map(|call| list(call).to_string()));
        self.read_ahead.plan(Some(&self.base), arguments.iter().map(|arguments| Some(call(arguments))))
    }

    /// The result is disconnected once all rows are read.
    fn start(&self, plan: Plan, priority: Priority) -> mpsc::Receiver<()> {
        let (completion, completed) = mpsc::channel();
        self.read_ahead.start(plan, priority, Box::new(completion));
        completed
    }
}

#[test]
fn a_plan_fits_a_sixteenth_of_the_cache() {
    // The cache in MiB, a block in KiB, calls and rows of each; then the calls, rows and weight of the plan.
    for (cache_mib, block_kib, call_count, rows_per_call, expected) in [
        (16, 4, 10, 2, (10, 20, 20)),
        (256, 4, 1_000, 1, (256, 256, 256)),
        (256, 4, 1_000, 0, (256, 0, 0)),
        (16, 4, 1_000, 3, (85, 255, 255)),
        (16, 4, 1_000, 100, (4, 256, 256)),
        (16, 256, 1, 1, (1, 1, 64)),
        (16, 256, 10, 100, (1, 4, 256)),
        (16, 32 << 10, 10, 1, (1, 1, 256)),
    ] {
        let rig = Rig::new(cache_mib << 20, HeldView { block_bytes: block_kib << 10, ..HeldView::default() });
        let plan = rig.plan(0, call_count, rows_per_call);
        assert_eq!((plan.call_count, plan.lookups.len(), plan.weight()), expected);
    }
}

#[test]
fn rows_are_read_side_by_side_within_the_bounds_of_the_pool() {
    let rig = Rig::new(256 << 20, HeldView { meeting: Some(Barrier::new(THREADS_MAX + 1)), ..HeldView::default() });
    let hold = rig.view.hold.write().unwrap();
    let mut completions = vec![rig.start(rig.plan(0, 256, 1), Priority::Queries)];
    rig.view.meeting.as_ref().unwrap().wait();
    for first in [1_000, 2_000, 3_000] {
        completions.push(rig.start(rig.plan(first, 256, 1), Priority::Queries));
    }
    assert_eq!(rig.view.begun.lock().len(), THREADS_MAX);
    assert_eq!(completions[0].try_recv(), Err(mpsc::TryRecvError::Empty));
    // The last plan has found no room, and its calls need not wait.
    assert_eq!(completions[3].try_recv(), Err(mpsc::TryRecvError::Disconnected));

    drop(hold);
    assert!(completions.iter().all(|completed| completed.recv() == Err(RecvError)));
    assert_eq!(rig.view.begun.lock().len(), THREADS_MAX + 2 * ROWS_MAX);
    assert!(rig.base.damage.get().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_call_stops_waiting_for_a_disk_that_hangs() {
    let rig = Rig::new(16 << 20, HeldView { meeting: Some(Barrier::new(2)), ..HeldView::default() });
    let held = Arc::new(());
    let began = tokio::time::Instant::now();
    rig.read_ahead.read(rig.plan(0, 1, 1), Priority::Queries, held.clone()).await;
    assert_eq!(began.elapsed(), WAIT_MAX);
    assert_eq!(Arc::strong_count(&held), 2);
    rig.view.meeting.as_ref().unwrap().wait();
    rig.read_ahead.close();
    assert_eq!(Arc::strong_count(&held), 1);
}

#[test]
fn the_rows_of_commands_pass_those_of_queries() {
    // A cache of this size has one thread.
    let rig = Rig::new(256 << 10, HeldView::default());
    let hold = rig.view.hold.write().unwrap();
    let queries = rig.start(rig.plan(0, 10, 1), Priority::Queries);
    let _commands = rig.start(rig.plan(1_000, 1, 1), Priority::Commands);
    drop(hold);
    assert_eq!(queries.recv(), Err(RecvError));
    assert!(rig.view.begun.lock()[..2].contains(&row(1_000_u64)));
}

#[test]
fn a_failed_read_is_damage_and_a_closed_pool_holds_no_view() {
    let rig = Rig::new(16 << 20, HeldView { is_damaged: true, ..HeldView::default() });
    assert_eq!(rig.start(rig.plan(0, 1, 1), Priority::Commands).recv(), Err(RecvError));
    assert!(rig.base.damage.get().unwrap().to_string().contains("its rows cannot be read"));

    let _before = rig.start(rig.plan(0, 256, 1), Priority::Commands);
    rig.read_ahead.close();
    let _after = rig.start(rig.plan(0, 256, 1), Priority::Commands);
    // The rig has one, and its base the other.
    assert_eq!(Arc::strong_count(&rig.view), 2);
}

#[test]
fn lookups_are_watched_only_while_reads_are_slow() {
    let rig = Rig::new(16 << 20, HeldView::default());
    let run_three = || {
        for number in 100..103_u64 {
            let arguments = number.to_string();
            let get = Call { method: "get", ..call(&arguments) };
            let watch = rig.read_ahead.begin_watch();
            rig.read_ahead.note_lookup(|| row(number));
            if let Some(watch) = watch {
                watch.learn(Some(get));
            }
        }
        rig.read_ahead.rules.lock().predict(Call { method: "get", ..call("7") })
    };
    assert_eq!(run_three(), []);
    rig.read_ahead.speed.note_read(Duration::from_millis(20));
    assert_eq!(run_three(), [row(7_u8)]);

    // These calls read no file.
    for _ in 0..100 {
        run_three();
    }
    assert!(!rig.read_ahead.is_needed());
}
