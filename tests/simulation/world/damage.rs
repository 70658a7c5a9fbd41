//! Damage to the disk of a member that is down.

use oxetcd_replication::wal::Wal;
use oxetcd_store::image;

use super::*;
use crate::bootstrap::{log_options, read_snapshot};

impl World {
    /// Stop a member, change one bit of its log or its snapshots, and start it if it does not find that. Returns whether a
    /// new identity has to replace it, as after the loss of its disk.
    pub fn damage_disk(&mut self, member: usize) -> bool {
        let power = self.random.permille(500);
        self.terminate(member, power, power);
        let disk = self.hosts[member].disk.clone();
        let used = |name: &String| {
            let bytes = disk.bytes(name)?;
            let length = bytes.iter().rposition(|byte| *byte != 0)? + 1;
            Some((name.clone(), bytes, length))
        };
        let files: Vec<_> = disk.names().iter().filter_map(used).collect();
        let (name, mut bytes, length) = self.random.pick(&files).clone();
        bytes[self.random.index(length)] ^= 1 << self.random.below(8);
        disk.replace(&name, bytes);
        self.count(if name.starts_with("snap") {
            "damage to a snapshot"
        } else {
            "damage to the log"
        });
        if self.can_read_disk(member) {
            // The end of its log may be missing. The other members know what it had acknowledged.
            self.count("(damage that a start does not find)");
            self.promises.forget_end(member);
            self.start(member);
            return false;
        }
        self.count("(damaged members replaced)");
        true
    }

    /// Whether a start would find log and snapshot intact. Does not change the disk.
    fn can_read_disk(&mut self, member: usize) -> bool {
        let host = &self.hosts[member];
        let disk = host.disk.copy(self.random.number());
        let Ok((_, found)) = Wal::open(disk.clone(), log_options(host.incarnation)) else {
            return false;
        };
        let Some(meta) = found.snapshot.filter(|meta| meta.index > 0) else {
            return true;
        };
        let limits = self.reference.limits();
        read_snapshot(&disk, &meta).is_ok_and(|body| image::decode(&body, limits).is_ok())
    }
}
