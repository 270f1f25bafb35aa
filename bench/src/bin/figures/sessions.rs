//! Five million sessions in the replicated state machine, without sockets.

use std::time::Instant;

use futures::FutureExt as _;
use rollcall_replica::{
    Format,
    command::{Command, Generation, Principal, Write},
    consensus::ids::{ClusterId, Position},
    directory::{Bounds, Directory},
    gateway::state::State,
};
use rollcall_shared::id::{ClientId, Device, RequestId, Revision, Username};
use rollcall_storage::gateway::{encode, read};

use crate::{
    figure::{Figure, row},
    turns::{compare, cpu_us, scaled, take_turns},
    usage::memory_kib,
};

pub(crate) const SESSIONS: Figure = Figure {
    name: "capacity-sessions",
    description: "The state machine, in this process, holds 5,000,000 sessions with one registration each. It takes \
           turns with one of 10,000 sessions: random sessions leave and join, and the state is copied after \
           every 100 writes, as a server does. Its snapshot is then encoded and decoded in memory.",
    rows: &[
        row("memory per session", "B"),
        row("10,000 sessions: CPU per write", "µs"),
        row("5,000,000 sessions: CPU per write", "µs"),
        row("5,000,000 / 10,000", ""),
        row("snapshot size", "MB"),
        row("encoding it", "s"),
        row("decoding it", "s"),
    ],
    measure: |_| async { measure() }.boxed_local(),
};

fn measure() -> Vec<f64> {
    let (count, me) = (scaled(5_000_000), [std::process::id()]);
    let mut contestants = [scaled(10_000), count].map(Sessions::open);
    // The total is used, not its growth, because the allocator reuses the memory of an earlier run.
    let mut values = vec![memory_kib(&me).expect("this process runs") * 1024.0 / count as f64];
    let copies = scaled(100);
    values.extend(compare(take_turns(|at| {
        cpu_us(&me, copies * 100, || (0..copies).for_each(|_| contestants[at].rejoin(50)))
    })));
    let [_, Sessions { directory, .. }] = contestants;
    let state = State { directory, ..State::new(Position(1), Revision(0), Format::NEWEST) };
    let (mut bytes, began) = (Vec::new(), Instant::now());
    encode(0, ClusterId(1), state.clone()).for_each(|chunk| bytes.extend(chunk));
    values.extend([bytes.len() as f64 / 1e6, began.elapsed().as_secs_f64()]);
    drop(state);
    let began = Instant::now();
    let state = read("snapshot", ClusterId(1), &bytes).ok().flatten().expect("it is valid");
    values.push(began.elapsed().as_secs_f64());
    assert_holds(&state.directory, count);
    values
}

struct Sessions {
    directory: Directory,
    count: u64,
    last_request: u64,
    random: fastrand::Rng,
}

impl Sessions {
    fn open(count: u64) -> Self {
        let bounds = Bounds { registrations: usize::MAX, sessions: usize::MAX };
        let directory = Directory::new(Revision(0), bounds).in_format(Format::NEWEST);
        let mut sessions =
            Self { directory, count, last_request: 0, random: fastrand::Rng::with_seed(1) };
        for number in 0..count {
            let (client, username) = names(number);
            let principal = Principal::Client(client.clone());
            sessions.apply(Command::Open { client: client.clone(), principal });
            sessions.write(number, client, join(username));
        }
        assert_holds(&sessions.directory, count);
        sessions
    }

    /// Has random sessions leave and join again, while a copy of the state exists.
    fn rejoin(&mut self, sessions: u64) {
        let before = self.directory.clone();
        for _ in 0..sessions {
            let number = self.random.u64(..self.count);
            let (client, username) = names(number);
            let leave = Write::Disconnect { username: username.clone(), device: Device::default() };
            self.write(number, client.clone(), leave);
            self.write(number, client, join(username));
        }
        assert_eq!(self.directory.revision().0, before.revision().0 + 2 * sessions);
    }

    fn write(&mut self, number: u64, client: ClientId, write: Write) {
        self.last_request += 1;
        // A generation is the log index of the session's `Open`, and each `Open` is followed by one join.
        let (generation, request) = (Generation(2 * number + 1), RequestId(self.last_request));
        self.apply(Command::Write { client, generation, request, write, issued_at_s: None });
    }

    fn apply(&mut self, command: Command) {
        self.directory.apply(self.directory.applied().next(), command, &mut Vec::new());
    }
}

fn assert_holds(directory: &Directory, count: u64) {
    let held = [directory.live_sessions(), directory.database().registrations()];
    assert_eq!(held.map(|it| it as u64), [count; 2]);
}

/// A session's client id, which is scattered like a random one, and its username in a room of 10.
fn names(number: u64) -> (ClientId, Username) {
    let scattered = u128::from(number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
    let client = ClientId::new(&format!("{scattered:032x}")).expect("the id is valid");
    let username = Username::new(&format!("room-{}/user-{number}", number / 10));
    (client, username.expect("the name is valid"))
}

fn join(username: Username) -> Write {
    let presence = std::net::SocketAddr::from(([10, 0, 0, 1], 1)).into();
    Write::Connect { username, device: Device::default(), presence, issued_at_s: None }
}
