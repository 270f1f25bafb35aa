//! One client per protocol. Each has the sockets, heartbeats and reconnect delays of that product's browser client.

mod nats;
pub(crate) mod pusher;
mod rollcall;
mod socket_io;

use crate::{
    client::Client,
    plan::{Plan, System},
};

pub(crate) fn new(plan: &Plan, urls: Vec<String>) -> Box<dyn Client> {
    match plan.system {
        System::Rollcall
        | System::RollcallDisk
        | System::RollcallUnordered
        | System::RollcallManyThreads
        | System::RollcallTwoThreads
        | System::Baseline => Box::new(rollcall::Rollcall::new(urls)),
        System::RollcallPusher | System::Sockudo => Box::<pusher::Pusher>::default(),
        System::SocketIo => Box::<socket_io::SocketIo>::default(),
        System::Nats | System::Jetstream => Box::<nats::Nats>::default(),
        System::Redis | System::Etcd | System::NatsKv | System::YWebsocket | System::Hocuspocus => {
            unreachable!("its workloads have no simulated users")
        }
    }
}
