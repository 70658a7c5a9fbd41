//! Micro-benchmarks of the steps of a request, with values of 256 bytes.
//!
//! ```text
//! micro               print the time of each step
//! micro STEP COUNT    repeat one step, for a profiler or for tests/bench/instructions
//! ```
//!
//! The log is written below `TMPDIR`.

use std::error::Error;
use std::hint::black_box;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use oxetcd_replication::wal::{Batch, Entry, EntryKind, HardState, LogOptions, RealDisk, Wal};
use oxetcd_server::http::v2::json;
use oxetcd_store::{
    ClusterTime, Command, Content, HistoryLimits, Interest, Path, Stamped, Store, WatcherIndex,
    codec,
};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const KEYS: usize = 10_000;
const VALUE: Bytes = Bytes::from_static(&[b'v'; 256]);

/// How often a step is timed, and for how long each time.
const SAMPLES: usize = 9;
const SAMPLE_TIME: Duration = Duration::from_millis(100);

/// One repetition of a step.
type Step = Box<dyn FnMut()>;

/// Prepares a step.
type Setup = fn() -> Step;

const STEPS: [(&str, Setup); 7] = [
    ("apply", apply),
    ("path-walk", walk_path),
    ("json", escape_json),
    ("codec", encode_and_decode),
    ("wal-append", append),
    ("watchers-100", match_watchers::<100>),
    ("watchers-100000", match_watchers::<100_000>),
];

fn main() -> Result<(), Box<dyn Error>> {
    match std::env::args().skip(1).collect::<Vec<_>>().as_slice() {
        [] => {
            for (name, setup) in STEPS {
                let mut step = setup();
                let mut times: [_; SAMPLES] = std::array::from_fn(|_| time(&mut step));
                times.sort();
                let (median, [low, .., high]) = (times[SAMPLES / 2], times);
                println!("{name:16} {median:>9.1?}  ({low:.1?} to {high:.1?})");
            }
        }
        [name, count] => {
            let found = STEPS.iter().find(|(known, _)| known == name);
            let (_, setup) = found.ok_or("unknown step; run without arguments to see all")?;
            let mut step = setup();
            (0..count.parse::<u64>()?).for_each(|_| step());
        }
        _ => return Err("usage: micro [STEP COUNT]".into()),
    }
    Ok(())
}

/// The mean time of a step during one sample.
fn time(step: &mut Step) -> Duration {
    let (started, mut count) = (Instant::now(), 0);
    while started.elapsed() < SAMPLE_TIME {
        (0..100).for_each(|_| step());
        count += 100;
    }
    started.elapsed() / count
}

/// Replace a value, which adds an event to the history and drops the oldest one.
fn apply() -> Step {
    let (mut store, mut events) = (filled_store(), Vec::new());
    let entries = keys().map(|key| set(&key)).collect();
    cycle(entries, move |entry| {
        events.clear();
        store.apply(entry, &mut events).expect("a valid command");
    })
}

/// Look for the watchers of an event, while this many watch other keys of the same directories.
fn match_watchers<const COUNT: u64>() -> Step {
    let mut watchers = WatcherIndex::default();
    for id in 0..COUNT {
        let path = Path::parse(&format!("{}-other", key(id))).expect("a valid key");
        watchers.add(
            id,
            &Interest {
                path,
                recursive: false,
            },
            0,
            (),
        );
    }
    let (mut store, mut events) = (Store::new(HistoryLimits::default()), Vec::new());
    for key in keys() {
        store
            .apply(&set(&key), &mut events)
            .expect("a valid command");
    }
    cycle(events, move |event| {
        assert!(watchers.extract_matches(event, |()| true).is_empty())
    })
}

/// Parse a key and find its node.
fn walk_path() -> Step {
    let store = filled_store();
    cycle(keys().collect(), move |key| {
        let path = Path::parse(key).expect("a valid key");
        black_box(store.get(&path).expect("a node"));
    })
}

/// Write two values as JSON strings: a plain one, and one with many escapes.
fn escape_json() -> Step {
    let (mut out, quoted) = (BytesMut::new(), "{\"name\":\"text\"}\n".repeat(16));
    Box::new(move || {
        out.clear();
        json::string(&mut out, black_box(&VALUE));
        json::string(&mut out, black_box(quoted.as_bytes()));
    })
}

/// Turn a command into an entry and back.
fn encode_and_decode() -> Step {
    cycle(vec![set("/services/web/1")], |entry| {
        let body = codec::encode_command(black_box(&entry.command));
        let bytes = codec::entry(entry.stamp, entry.id, &body);
        black_box(codec::decode_stamped(&bytes).expect("a valid entry"));
    })
}

/// Write and sync a record of 32 entries.
fn append() -> Step {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let (disk, options) = (RealDisk::new(folder.path()), LogOptions::new(1));
    Wal::create(&disk, options).expect("a new log");
    let (mut wal, _) = Wal::open(disk, options).expect("an empty log");
    let mut entries = (1..).map(|index| Entry {
        index,
        term: 1,
        kind: EntryKind::Command,
        data: VALUE,
    });
    Box::new(move || {
        let _removed_with_the_step = &folder;
        let batch = Batch {
            hard_state: Some(HardState {
                term: 1,
                ..HardState::default()
            }),
            entries: entries.by_ref().take(32).collect(),
            ..Batch::default()
        };
        wal.write(&batch, true).expect("a working disk");
    })
}

/// A step that takes each of the inputs in turn.
fn cycle<T: 'static>(inputs: Vec<T>, mut step: impl FnMut(&T) + 'static) -> Step {
    let mut next = 0;
    Box::new(move || {
        step(&inputs[next]);
        next = (next + 1) % inputs.len();
    })
}

fn keys() -> impl Iterator<Item = String> {
    (0..).take(KEYS).map(key)
}

/// A key in one of 100 directories; consecutive ones are far apart in the tree.
fn key(number: u64) -> String {
    format!("/services/{}/{number:08}", number % 100)
}

fn set(key: &str) -> Stamped {
    let path = Path::parse(key).expect("a valid key");
    let command = Command::Set {
        path,
        content: Content::Value(VALUE),
        ttl: None,
    };
    Stamped {
        stamp: ClusterTime::ZERO,
        id: None,
        command,
    }
}

fn filled_store() -> Store {
    let mut store = Store::new(HistoryLimits {
        events: KEYS,
        ..HistoryLimits::default()
    });
    for key in keys() {
        store
            .apply(&set(&key), &mut Vec::new())
            .expect("a valid command");
    }
    store
}
