//! Slow servers: the links, the disk or the CPU of one server at a time, or the links of all.
//!
//! `availability` checks that the other servers' clients are served meanwhile.

use super::storing::DiskOutcome;
use super::{Count, Outcome, Sim};

/// A period in which a part of one server is slow. Times are in microseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sickness {
    node: u32,
    part: Part,
    /// The time that each message, sync or turn on the CPU takes longer.
    pub(super) delay: u64,
    course: Course,
    from: u64,
    until: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Links,
    Disk,
    Cpu,
}

#[derive(Clone, Copy, Debug)]
enum Course {
    Steady,
    /// The delay grows so gradually that no connection falls silent.
    Creeping,
    /// The part is slow during the start of each period.
    Bursts {
        slow: u64,
        period: u64,
    },
}

impl Sickness {
    fn delay_at(&self, now: u64) -> u64 {
        let elapsed = now - self.from;
        match self.course {
            _ if now >= self.until => 0,
            Course::Steady => self.delay,
            Course::Creeping => self.delay.min(elapsed / 2),
            Course::Bursts { slow, period } if elapsed % period < slow => self.delay,
            Course::Bursts { .. } => 0,
        }
    }
}

impl Sim {
    /// The server that is sick, or still waits for a message or sync that its sickness has delayed.
    pub(super) fn sick_server(&self) -> Option<u32> {
        let sickness = self.world.sickness?;
        (self.now < sickness.until + sickness.delay).then_some(sickness.node)
    }

    /// How much longer a part of this server takes now, in microseconds.
    pub(super) fn slowness(&self, node: u32, part: Part) -> u64 {
        let sickness = self.world.sickness.filter(|_| self.injecting_faults);
        let sickness = sickness.filter(|sickness| sickness.node == node && sickness.part == part);
        sickness.map_or(0, |sickness| sickness.delay_at(self.now))
    }

    /// Draws the time that a message between two servers takes.
    pub(super) fn transit(&mut self, a: u32, b: u32, least: u64) -> u64 {
        let distance = if self.injecting_faults { self.plan.distance } else { 0 };
        let slowness = self.slowness(a, Part::Links) + self.slowness(b, Part::Links);
        self.random.between(least, least + self.plan.delay) + distance + slowness
    }

    /// Pauses a server with a slow CPU once it has used its turn.
    pub(super) fn throttle(&mut self, node: u32) {
        let pause = self.slowness(node, Part::Cpu);
        let Some(server) = self.world.servers.get_mut(&node).filter(|_| pause > 0) else { return };
        if server.paused_until.is_none() && self.now > server.woken_at + CPU_TURN {
            server.paused_until = Some(self.now + pause);
        }
    }

    /// Makes a server sick, unless one is.
    pub(super) fn sicken(&mut self, node: u32) {
        if self.sick_server().is_some() {
            return;
        }
        let random = &mut self.random;
        let part =
            *random.pick(&[Part::Links, Part::Links, Part::Disk, Part::Cpu]).expect("a part");
        // From 20 ms to 2.5 s, on a logarithmic scale.
        let least = 20_000 << random.below(7);
        let delay = random.between(least, 2 * least);
        let slow = random.between(100_000, 3_000_000);
        let bursts = Course::Bursts { slow, period: slow + random.between(100_000, 2_000_000) };
        let course = *random.pick(&[Course::Steady, Course::Creeping, bursts]).expect("a course");
        let until = self.now + random.between(2_000_000, 15_000_000);
        let sickness = Sickness { node, part, delay, course, from: self.now, until };
        self.note(|| format!("{sickness:?}"));
        self.counts.add(Count::Sickness);
        self.world.sickness = Some(sickness);
    }

    /// Restarts a healthy server, by a crash or a shutdown, unless one is down.
    pub(super) fn restart_healthy(&mut self, node: u32) -> Outcome {
        let are_all_up = self.world.servers.values().all(|server| server.replica.is_some());
        if !are_all_up || self.sick_server() == Some(node) {
            return Ok(());
        }
        self.note(|| format!("{node} restarts"));
        self.world.restarted_at = self.now;
        if self.random.one_in(2) {
            self.shut_down(node)
        } else {
            self.crash(node, DiskOutcome::Intact)
        }
    }
}

/// How long a throttled process runs between two pauses, in microseconds.
const CPU_TURN: u64 = 1_000;
