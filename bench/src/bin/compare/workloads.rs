//! Runs the phases of each benchmark workload with simulated users, and computes its metrics. This module does not
//! depend on any system's protocol.

use std::{path::Path, sync::mpsc::Receiver, time::Duration};

use crate::{
    client::Input,
    generator::Generator,
    ledger::quantile,
    plan::{Metric, Plan, Result, Sample, Workload},
    requests,
    servers::Servers,
    usage::{CpuMeter, memory_kib},
};

/// A function that a measurement calls when it finishes a phase. The returned channel receives a value once all
/// concurrent measurements have finished that phase.
pub(crate) type Barrier<'a> = &'a dyn Fn() -> &'a Receiver<()>;

pub(crate) fn measure(plan: &Plan, directory: &Path, barrier: Barrier<'_>) -> Result<Sample> {
    let servers = Servers::start(plan, directory)?;
    if let Workload::Requests { operation, in_flight } = plan.workload {
        return requests::measure(plan, &servers, operation, in_flight);
    }
    let mut run =
        Run { plan, load: Generator::new(plan, &servers)?, pids: servers.pids(), servers, sent: 0 };
    match plan.workload {
        Workload::Join => run.join(),
        Workload::Memory => run.memory(),
        Workload::Resume => run.resume(),
        Workload::Failover => run.failover(),
        Workload::Idle { .. } => {
            let directory = tempfile::tempdir_in(directory)?;
            let control = Servers::start(plan, directory.path())?;
            run.idle(&control.pids(), barrier)
        }
        _ => run.messages(),
    }
}

struct Run<'a> {
    plan: &'a Plan,
    /// The servers under test. They are dropped before the clients, so that closed connections do not hold
    /// ephemeral ports in TIME_WAIT.
    servers: Servers,
    load: Generator,
    pids: Vec<u32>,
    /// The number of messages sent at a fixed rate.
    sent: usize,
}

impl Run<'_> {
    fn messages(&mut self) -> Result<Sample> {
        self.warm_up()?;
        let pids: Vec<_> = self.pids.iter().map(u32::to_string).collect();
        eprintln!("  measuring processes {}", pids.join(","));
        let (servers, generator) =
            (CpuMeter::start(&self.pids), CpuMeter::start(&[std::process::id()]));
        let start = self.load.now();
        self.load.ledger.start_window(start);
        self.send_for(self.plan.duration)?;
        let delivered = self.delivered()?;
        let mut sample = Sample::from([
            (Metric::Deliveries, delivered / (self.load.now() - start).as_secs_f64()),
            (Metric::DeliveryCpu, servers.micros() / delivered),
            (Metric::GeneratorCpu, generator.micros() / delivered),
            (Metric::Memory, memory_kib(&self.pids)? / 1024.0),
        ]);
        sample.extend(self.drain()?);
        Ok(sample)
    }

    fn failover(&mut self) -> Result<Sample> {
        self.warm_up()?;
        let victim = self.load.leader.unwrap_or_default();
        self.load.killed = Some(victim);
        self.load.ledger.start_window(self.load.now());
        self.servers.kill(victim)?;
        self.send_for(self.plan.duration)?;
        let end = self.load.now();
        let mut sample = self.drain()?;
        sample.extend([
            (Metric::PauseMedian, self.load.ledger.pause_ms(end, 0.5)),
            (Metric::PauseMax, self.load.ledger.pause_ms(end, 1.0)),
            (Metric::Dropped, self.load.ledger.dropped() as f64),
        ]);
        Ok(sample)
    }

    fn join(&mut self) -> Result<Sample> {
        self.connect()?;
        let (start, cpu) = (self.load.now(), CpuMeter::start(&self.pids));
        self.for_all_users("joins", Input::Join, |load| load.joined)?;
        self.finish("member notifications", |load| load.ledger.unknown_members)?;
        Ok(Sample::from([
            (Metric::JoinTime, (self.load.now() - start).as_secs_f64()),
            (Metric::JoinCpu, cpu.elapsed().as_secs_f64()),
            (Metric::Memory, memory_kib(&self.pids)? / 1024.0),
        ]))
    }

    fn memory(&mut self) -> Result<Sample> {
        let empty = memory_kib(&self.pids)?;
        self.join()?;
        self.load.run_for(self.plan.duration)?;
        let added = memory_kib(&self.pids)? - empty;
        Ok(Sample::from([
            (Metric::ConnectionMemory, added / self.load.sockets().count() as f64),
            (Metric::UserMemory, added / self.plan.users as f64),
        ]))
    }

    /// Measures the cost of idle users by comparing with `control`, a set of identical servers without users. A
    /// reading from before the users arrive would be a poor baseline, because garbage collectors release startup
    /// memory much later.
    fn idle(&mut self, control: &[u32], barrier: Barrier<'_>) -> Result<Sample> {
        let Plan { users, duration, .. } = *self.plan;
        self.synchronize(barrier)?;
        let (start, interval) = (self.load.now(), ARRIVALS.min(duration) / users as u32);
        for user in 0..users {
            self.load.run_for((start + interval * user as u32).saturating_sub(self.load.now()))?;
            self.finish("joins", |load| (user - load.joined).saturating_sub(CONCURRENT_USERS))?;
            self.load.input(user, Input::Connect)?;
        }
        self.finish("joins", |load| users - load.joined)?;
        self.synchronize(barrier)?;
        self.load.run_for(duration / 6)?;
        let frames =
            |load: &Generator| load.sockets().map(|it| it.websocket.frames as f64).sum::<f64>();
        let frames_before = frames(&self.load);
        let meters = [&self.pids, control].map(CpuMeter::start);
        self.load.run_for(duration)?;
        let [cpu, empty_cpu] = meters.map(|meter| meter.micros() / duration.as_secs_f64());
        let totals = [
            (Metric::IdleCpu, cpu),
            (Metric::IdleCpuAdded, cpu - empty_cpu),
            (Metric::UserMemory, memory_kib(&self.pids)? - memory_kib(control)?),
            (Metric::Sockets, self.load.sockets().count() as f64),
            (Metric::Frames, (frames(&self.load) - frames_before) * 60.0 / duration.as_secs_f64()),
        ];
        self.synchronize(barrier)?;
        Ok(totals.map(|(metric, total)| (metric, total / users as f64)).into())
    }

    /// Measures how fast half of the users resume their subscriptions after the other half has sent 1 message per
    /// user, and after 100.
    fn resume(&mut self) -> Result<Sample> {
        self.connect()?;
        self.fill_rooms()?;
        let half = self.plan.users / 2;
        self.send_from((0..half).step_by(self.plan.room_size()))?;
        let mut medians = |messages_per_user, repeats| -> Result<[f64; 2]> {
            let (mut cpu, mut time) = (Vec::new(), Vec::new());
            for _ in 0..repeats {
                // Bursts of 10 messages per user share socket writes, which shortens the sending phase.
                let bursts = (half..2 * half).cycle().flat_map(|user| [user; 10]);
                self.send_from(bursts.take(half * messages_per_user))?;
                self.load.run_for(SETTLE)?;
                let (meter, start) = (CpuMeter::start(&self.pids), self.load.now());
                self.load.joined = 0;
                (0..half).try_for_each(|user| self.load.input(user, Input::Resume))?;
                self.finish("resumes", |load| half - load.joined)?;
                self.send_from((0..half).step_by(self.plan.room_size()))?;
                time.push(self.load.now() - start);
                cpu.push(meter.elapsed());
            }
            Ok([cpu, time].map(|mut values| quantile(&mut values, 0.5).as_secs_f64() * 1e3))
        };
        let ([cpu_few, time_few], [cpu_many, time_many]) = (medians(1, 5)?, medians(100, 3)?);
        Ok(Sample::from([
            (Metric::ResumeGrowth, cpu_many / cpu_few),
            (Metric::ResumeCpuFew, cpu_few),
            (Metric::ResumeCpuMany, cpu_many),
            (Metric::ResumeTimeFew, time_few),
            (Metric::ResumeTimeMany, time_many),
            (Metric::Duplicates, self.load.ledger.duplicates as f64),
        ]))
    }

    fn connect(&mut self) -> Result {
        self.for_all_users("connections", Input::Connect, |load| load.connected)?;
        self.load.run_for(SETTLE)
    }

    fn fill_rooms(&mut self) -> Result {
        self.for_all_users("joins", Input::Join, |load| load.joined)?;
        self.load.run_for(SETTLE)
    }

    fn for_all_users(
        &mut self,
        what: &str,
        input: Input<'_>,
        done: fn(&Generator) -> usize,
    ) -> Result {
        let users = self.plan.users;
        for user in 0..users {
            self.finish(what, |load| (user + 1 - done(load)).saturating_sub(CONCURRENT_USERS))?;
            self.load.input(user, input)?;
        }
        self.finish(what, |load| users - done(load))
    }

    /// Warms up the servers. Joins all users to their rooms, then saturates the servers so that Node.js compiles
    /// its hot paths. Finally switches to the workload's message rate.
    fn warm_up(&mut self) -> Result {
        self.connect()?;
        let steady = self.load.now() + INITIAL_PINGS;
        self.fill_rooms()?;
        let saturated = match self.plan.workload {
            Workload::Saturated { in_flight } => Some(in_flight),
            _ => None,
        };
        for turn in 0..saturated.unwrap_or(1) * self.plan.rooms() {
            self.load.publish(sender(self.plan, turn))?;
        }
        self.saturate_until(self.load.now() + WARM_UP)?;
        if saturated.is_none() {
            self.wait(LOSS_TIMEOUT, |load| load.ledger.outstanding)?;
            self.send_for(2 * SETTLE)?;
        }
        // Wait until the extra pings of new connections have stopped. The mouse cursor workload skips this, because
        // it has too few connections for those pings to matter.
        if self.plan.workload != Workload::Cursors {
            self.send_for(steady.saturating_sub(self.load.now()))?;
        }
        Ok(())
    }

    /// Sends one message from each user in `senders`, and waits for all deliveries.
    fn send_from(&mut self, senders: impl Iterator<Item = usize>) -> Result {
        for (count, user) in (1..).zip(senders) {
            self.load.publish(user)?;
            if count % 2000 == 0 {
                self.finish("deliveries", |load| load.ledger.outstanding)?;
            }
        }
        self.finish("deliveries", |load| load.ledger.outstanding)
    }

    fn send_for(&mut self, duration: Duration) -> Result {
        let mut next = self.load.now();
        let end = next + duration;
        let per_second = match self.plan.workload {
            Workload::Saturated { .. } => return self.saturate_until(end),
            Workload::Cursors => 30 * self.plan.users as u32,
            _ => 1000,
        };
        while self.load.now() < end {
            let now = self.load.now();
            while next <= now {
                self.load.publish(sender(self.plan, self.sent))?;
                self.sent += 1;
                next += Duration::from_secs(1) / per_second;
            }
            self.load.step(next.min(end))?;
        }
        Ok(())
    }

    /// Keeps the rooms under full load until `end`. As soon as a message has reached everyone in a room, the room's
    /// next member sends one.
    fn saturate_until(&mut self, end: Duration) -> Result {
        let size = self.plan.room_size();
        while self.load.now() < end {
            self.load.step(end)?;
            while let Some(user) = self.load.completed.pop() {
                self.load.publish(user / size * size + (user + 1) % size)?;
            }
        }
        Ok(())
    }

    /// Waits for late deliveries, and counts the remaining ones as lost.
    fn drain(&mut self) -> Result<Sample> {
        let lost = self.wait(LOSS_TIMEOUT, |load| load.ledger.outstanding)?;
        self.delivered()?;
        Ok(Sample::from([
            (Metric::P50, self.load.ledger.latency_ms(0.5)),
            (Metric::P99, self.load.ledger.latency_ms(0.99)),
            (Metric::Lost, lost as f64),
            (Metric::Duplicates, self.load.ledger.duplicates as f64),
        ]))
    }

    fn delivered(&self) -> Result<f64> {
        match self.load.ledger.delivered() {
            0 => Err("no message was delivered during the measurement".into()),
            count => Ok(count as f64),
        }
    }

    fn finish(&mut self, what: &str, remaining: impl Fn(&Generator) -> usize) -> Result {
        match self.wait(STALL_TIMEOUT, remaining)? {
            0 => Ok(()),
            _ => Err(format!("{what} made no progress for {STALL_TIMEOUT:?}").into()),
        }
    }

    /// Runs until `remaining` is zero or has not changed for `timeout`, and returns its last value.
    fn wait(
        &mut self,
        timeout: Duration,
        remaining: impl Fn(&Generator) -> usize,
    ) -> Result<usize> {
        let (mut last, mut deadline) = (remaining(&self.load), self.load.now() + timeout);
        while last > 0 && self.load.now() < deadline {
            self.load.step(deadline)?;
            if remaining(&self.load) != last {
                (last, deadline) = (remaining(&self.load), self.load.now() + timeout);
            }
        }
        Ok(last)
    }

    fn synchronize(&mut self, barrier: Barrier<'_>) -> Result {
        let released = barrier();
        while released.try_recv().is_err() {
            self.load.run_for(Duration::from_millis(20))?;
        }
        Ok(())
    }
}

/// The user that sends message number `turn`. Rooms take turns, and so do the members of each room.
const fn sender(plan: &Plan, turn: usize) -> usize {
    turn % plan.rooms() * plan.room_size() + turn / plan.rooms() % plan.room_size()
}

/// The number of users that connect or join at a time.
const CONCURRENT_USERS: usize = 100;
/// Rollcall and NATS exchange extra pings for this long after a connection opens.
const INITIAL_PINGS: Duration = Duration::from_secs(5);
const WARM_UP: Duration = Duration::from_secs(2);
/// How long to wait for setup steps that have no acknowledgement, such as NATS propagating subscriptions or
/// Rollcall clients picking a server.
const SETTLE: Duration = Duration::from_millis(250);
/// The period over which idle users connect. It spans two Socket.IO ping intervals, so that their pings are spread
/// evenly over any measurement period.
const ARRIVALS: Duration = Duration::from_secs(50);
/// How long to wait for a delivery before it counts as lost. This is longer than a JetStream client waits before it
/// retries creating a consumer.
const LOSS_TIMEOUT: Duration = Duration::from_secs(6);
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::System;

    #[test]
    fn every_user_sends_once_per_cycle() {
        let plan = Plan::example(System::Rollcall, Workload::Paced);
        let mut senders: Vec<_> = (20..40).map(|turn| sender(&plan, turn)).collect();
        assert_eq!(senders[..4], [0, 10, 1, 11]);
        senders.sort_unstable();
        assert!(senders.into_iter().eq(0..20));
    }
}
