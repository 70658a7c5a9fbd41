//! A client with a stream of watches, which moves between members and resumes as etcd's client does.

use std::sync::Arc;
use std::task::Waker;

use oxetcd_base::access::ranges::KeyRange;
use oxetcd_store::mvcc::{Notice, Revision, WatchEvent, WatchSpec, WatchStream};

use super::everything;
use super::model::Model;
use crate::host_bug::HostBug;
use crate::world::World;

pub struct Watcher {
    /// By id, from 1.
    watches: Vec<Watch>,
    /// The member, its incarnation, and the stream there.
    stream: Option<(usize, u64, WatchStream)>,
}

struct Watch {
    range: KeyRange,
    /// The revision up to which it has all events.
    seen: Revision,
}

impl Watcher {
    pub fn new(number: usize) -> Self {
        let (key, end) = [("a/", "a0"), ("b", ""), ("a/1", "b/")][number % 3];
        let (key, end) = (key.into(), end.into());
        let ranges = [everything(), KeyRange { key, end }];
        Self {
            watches: ranges.map(|range| Watch { range, seen: 1 }).into(),
            stream: None,
        }
    }

    pub fn is_settled(&self, model: &Model) -> bool {
        let missing = |watch: &Watch| model.events(&watch.range, watch.seen, model.revision());
        self.watches.iter().all(|watch| missing(watch).is_empty())
    }

    /// Connects if need be, perhaps asks for progress, and takes a few responses.
    pub fn step(&mut self, world: &mut World) -> Result<(), String> {
        let moves = world.random.permille(40);
        let is_lost = |(member, incarnation, _): &mut (usize, u64, _)| {
            moves || world.hosts[*member].incarnation != *incarnation
        };
        self.stream.take_if(is_lost);
        let any = world.random.index(world.hosts.len());
        let member = self.stream.as_ref().map_or(any, |(member, ..)| *member);
        let host = &world.hosts[member];
        let Some(running) = host.running.as_ref().filter(|_| !host.paused) else {
            return Ok(());
        };
        let latest = running.view().store.keyspace().clone();
        let (_, incarnation, mut stream) = self.stream.take().unwrap_or_else(|| {
            let mut stream = WatchStream::new(Arc::default());
            for (id, watch) in (1..).zip(&self.watches) {
                stream
                    .create(&latest, watch.spec(id))
                    .expect("a valid watch");
            }
            (member, host.incarnation, stream)
        });
        if world.random.permille(300) {
            if world.host_bug == Some(HostBug::EarlyProgress) && latest.revision() > self.seen() {
                self.check(Notice::Progress(latest.revision()), world)?;
            }
            stream.request_progress(&latest);
        }
        for _ in 0..=world.random.below(4) {
            let synced = stream.sync(&latest, Waker::noop());
            let Some(notice) = stream.next_notice(&synced) else {
                continue;
            };
            if let Some(id) = self.check(notice, world)? {
                let spec = self.watches[index_of(id)].spec(id);
                stream.create(&latest, spec).expect("its id is free again");
            }
        }
        self.stream = Some((member, incarnation, stream));
        Ok(())
    }

    fn seen(&self) -> Revision {
        self.watches.iter().map(|it| it.seen).max().unwrap_or(0)
    }

    /// Checks a response. Returns the id of a watch that has ended.
    fn check(&mut self, notice: Notice, world: &mut World) -> Result<Option<i64>, String> {
        let model = world.reference.model();
        match notice {
            Notice::Events(id, mut events, reached) => {
                if world.host_bug == Some(HostBug::DeletionLostAtCompaction) {
                    events.retain(|it| it.kv.version > 0 || it.kv.mod_revision != model.compacted);
                }
                self.watches[index_of(id)].advance(&events, reached, model)?;
                world.count("v3 watch events");
            }
            Notice::Progress(reached) => {
                for watch in &mut self.watches {
                    let advanced = watch.advance(&[], reached, model);
                    advanced.map_err(|why| format!("progress overtook an event: {why}"))?;
                }
                world.count("v3 watch progress");
            }
            Notice::Compacted(id, compacted) => {
                let watch = &mut self.watches[index_of(id)];
                if watch.seen + 1 >= compacted || compacted > model.compacted {
                    return Err(format!("a watch after {} ended at {compacted}", watch.seen));
                }
                // It starts again at exactly the compacted revision.
                watch.seen = compacted - 1;
                world.count("v3 watch compacted");
                return Ok(Some(id));
            }
        }
        Ok(None)
    }
}

fn index_of(id: i64) -> usize {
    usize::try_from(id - 1).expect("a positive id")
}

impl Watch {
    fn spec(&self, id: i64) -> WatchSpec {
        WatchSpec {
            id,
            range: self.range.clone(),
            start: self.seen + 1,
            prev_kv: true,
            ..WatchSpec::default()
        }
    }

    /// Checks that `events` are all events up to `reached`.
    fn advance(
        &mut self,
        events: &[WatchEvent],
        reached: Revision,
        model: &Model,
    ) -> Result<(), String> {
        let expected = model.events(&self.range, self.seen, reached);
        let is_same = |(event, expected): (&WatchEvent, &WatchEvent)| {
            let is_unreadable =
                event.previous.is_none() && event.kv.mod_revision <= model.compacted;
            event.kv == expected.kv && (event.previous == expected.previous || is_unreadable)
        };
        if reached < self.seen
            || events.len() != expected.len()
            || !events.iter().zip(&expected).all(is_same)
        {
            let seen = self.seen;
            return Err(format!(
                "a watch from {seen} to {reached} got {events:?}, not {expected:?}"
            ));
        }
        self.seen = reached;
        Ok(())
    }
}
