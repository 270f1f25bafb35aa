//! A replica or gateway behind its gate, with a CPU on which every message takes time.

use std::collections::VecDeque;
use std::time::Duration;

use rollcall_replica::command::{Call, CallId};
use rollcall_replica::consensus::message::Message;
use rollcall_replica::gate::{Gate, Share, Verdict};
use rollcall_replica::{ClientInput, ClientOutput, Input, Output, Refused, Replica};
use rollcall_shared::time::Instant;

use crate::overload::conditions::Conditions;
use crate::overload::machine::{Machine, Store};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Admission {
    On,
    Off,
}

pub(crate) struct Server {
    id: u32,
    machine: Machine,
    gate: Gate<Box<Call>>,
    admission: Admission,
    admitted: VecDeque<Admitted>,
    /// A gateway's outputs whose CPU time has not passed yet. They take the turns of the peers.
    applying: VecDeque<Output>,
    /// The unread input from each peer, with its time of arrival.
    pub(crate) from_peers: [VecDeque<(u64, Input)>; 3],
    pub(crate) from_clients: VecDeque<ClientInput>,
    /// The results of [`Self::post`].
    pub(crate) posted: Vec<Result<(), Refused>>,
    /// A further delay of the messages that this server sends to its peers.
    pub(crate) delay_ms: u64,
    speed: u64,
    busy_until_us: u64,
    turn: usize,
}

/// A request that has passed the gate, and waits for the CPU.
enum Admitted {
    Input(Box<ClientInput>),
    Call(Box<Call>, u64),
}

impl Server {
    pub(crate) fn new(
        id: u32,
        admission: Admission,
        conditions: &Conditions,
        store: &mut Store,
    ) -> Self {
        let machine = Machine::new(id, conditions, store);
        Self {
            id,
            gate: Gate::new(machine.timeout()),
            machine,
            admission,
            admitted: VecDeque::new(),
            applying: VecDeque::new(),
            from_peers: Default::default(),
            from_clients: VecDeque::new(),
            posted: Vec::new(),
            delay_ms: 0,
            speed: conditions.speed,
            busy_until_us: 0,
            turn: 0,
        }
    }

    pub(crate) fn replica(&mut self) -> &mut Replica {
        let Machine::Replica(replica, _) = &mut self.machine else { panic!("this is a gateway") };
        replica
    }

    /// Takes a back end's write.
    pub(crate) fn post(&mut self, now_ms: u64, call: Call) {
        self.gate.handle_call(Instant::from_millis(now_ms), Box::new(call), self.share(0));
    }

    /// Runs one round of the event loop, unless the last one is still using the CPU.
    pub(crate) fn run(
        &mut self,
        now_ms: u64,
        conditions: &Conditions,
        store: &mut Store,
    ) -> Vec<Output> {
        let now = Instant::from_millis(now_ms);
        let mut outputs = Vec::new();
        if self.busy_until_us >= now.as_micros() + TICK_MS * 1_000 {
            return outputs;
        }

        self.busy_until_us = self.busy_until_us.max(now.as_micros());
        let start_us = self.busy_until_us;
        let mut idle_turns = 0;
        while idle_turns < SOURCES && self.busy_until_us < now.as_micros() + ROUND_US {
            self.turn = (self.turn + 1) % SOURCES;
            let has_input = self.take_turn(now_ms, &mut outputs).is_some();
            idle_turns = if has_input { 0 } else { idle_turns + 1 };
        }

        if let Machine::Replica(replica, _) = &self.machine {
            self.gate.set_echo_age(now.since(replica.consensus().confirmed(now)));
            self.gate.handle_busy(now, Duration::from_micros(self.busy_until_us - start_us));
        }
        for output in self.machine.run(self.id, now_ms, conditions, store) {
            match self.machine {
                Machine::Replica(..) => self.emit(now, output, &mut outputs),
                Machine::Gateway(..) => self.applying.push_back(output),
            }
        }
        while let Some((id, result)) = self.machine.poll_called() {
            let result = result.map(drop);
            self.gate.handle_called(now, id.number, result);
            self.posted.push(result);
        }
        outputs
    }

    fn emit(&mut self, now: Instant, output: Output, outputs: &mut Vec<Output>) {
        if let Output::Client(output) = &output {
            self.gate.handle_output(now, output);
        }
        outputs.push(output);
    }

    const fn share(&self, party: u64) -> Share {
        match self.admission {
            Admission::On => Share::Party(party),
            Admission::Off => Share::Exempt,
        }
    }

    const fn spend(&mut self, cost_us: u64) {
        self.busy_until_us += cost_us / self.speed;
    }

    fn proposal_us(&self) -> u64 {
        match &self.machine {
            Machine::Replica(replica, _) if replica.consensus().is_settled() => PROPOSAL_US,
            Machine::Replica(..) | Machine::Gateway(..) => 0,
        }
    }

    /// A refusal takes no turn, because its cost is charged when the request is read.
    fn drain_gate(&mut self, now: Instant, outputs: &mut Vec<Output>) {
        while let Some(verdict) = self.gate.poll(now) {
            match verdict {
                Verdict::Submit(input) => self.admitted.push_back(Admitted::Input(Box::new(input))),
                Verdict::SubmitCall(call, number) => {
                    self.admitted.push_back(Admitted::Call(call, number))
                }
                Verdict::Refuse { link, request, why } => {
                    outputs.push(Output::Client(ClientOutput::Refused { link, request, why }));
                }
                Verdict::RefuseCall(_, why) => self.posted.push(Err(why)),
            }
        }
    }

    fn take_turn(&mut self, now_ms: u64, outputs: &mut Vec<Output>) -> Option<()> {
        let now = Instant::from_millis(now_ms);
        if self.turn < GATE
            && let Some(output) = self.applying.pop_front()
        {
            if matches!(output, Output::Changed(_)) {
                self.spend(PROPOSAL_US);
            }
            self.emit(now, output, outputs);
        } else if let Some(queue) = self.from_peers.get_mut(self.turn) {
            let (_, input) = queue.pop_front_if(|(arrival_ms, _)| *arrival_ms <= now_ms)?;
            if let Input::Received { frame, .. } = &input {
                self.spend(match &frame.message {
                    Message::Session(_) => REQUEST_US + self.proposal_us(),
                    Message::Append { entries, .. } => ENTRY_US * entries.len() as u64,
                    _ => 0,
                });
            }
            self.replica().handle(now, input);
        } else if self.turn == GATE {
            self.drain_gate(now, outputs);
            match self.admitted.pop_front()? {
                Admitted::Input(input) => self.machine.handle_client(now, *input),
                Admitted::Call(call, number) => {
                    self.machine.call(now, CallId { origin: self.id.into(), number }, *call);
                }
            }
            self.spend(self.proposal_us());
        } else {
            self.from_clients.front()?;
            for _ in 0..READ_AT_ONCE {
                let Some(input) = self.from_clients.pop_front() else { break };
                self.spend(REQUEST_US);
                let share = match input {
                    ClientInput::Write { link, .. } => self.share(link.0),
                    _ => Share::Exempt,
                };
                self.gate.handle_input(now, input, share);
            }
        }
        Some(())
    }
}

pub(crate) const TICK_MS: u64 = 5;
/// The three peer queues, the gate and the clients.
const SOURCES: usize = 5;
const GATE: usize = 3;
const READ_AT_ONCE: usize = 16;
const ROUND_US: u64 = 15_000;
const REQUEST_US: u64 = 125;
const PROPOSAL_US: u64 = 1_125;
const ENTRY_US: u64 = 125;
