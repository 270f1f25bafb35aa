//! Takes the README's screenshot: the console of a three-server cluster with about forty active users.
//!
//! After `cargo xtask web` and `cargo build`:
//! `ROLLCALL_BIN=$PWD/target/debug/rollcall cargo run -p rollcall-tests --example picture -- docs/images/console.png`
//!
//! The console's tests are in `end_to_end`.

use std::{net::Ipv4Addr, path::Path, time::Duration};

use rollcall_client::{Client, Ip, Registration};
use rollcall_tests::{browser::Browser, cluster::Cluster};
use serde_json::{Value, json};
use tokio::time::sleep;

#[tokio::main]
async fn main() {
    let path = std::env::args().nth(1).expect("the picture's path as argument");
    let cluster = Cluster::with(3, &["--session-grace-ms", "1500"]).await;
    let page = Browser::open("picture", &cluster.http(1)).await;
    page.wait_true("the console", "return document.body.dataset.view === 'live'").await;

    // The browser window's size includes its borders and toolbars, so add their height.
    let frame = page.value("return outerHeight - innerHeight").await.as_u64().unwrap_or(0);
    page.resize(1440, 900 + u32::try_from(frame).expect("a frame is small")).await;

    // Generate a varying lookup load for the console to display.
    let back_end = Client::connect([cluster.url(1)]).await.expect("the server runs");
    tokio::spawn(async move {
        for round in 0_u64.. {
            for _ in 0..20 + 5 * (round / 20 % 4) + round * 7 % 11 {
                let _ = back_end.get_user_address(["amara", "leo"]).await;
            }
            sleep(Duration::from_millis(100)).await;
        }
    });

    let mut clients = Vec::new();
    for (index, (name, device)) in PEOPLE.into_iter().enumerate() {
        let url = cluster.url(index as u64 % 3 + 1);
        let client = Client::connect([url]).await.expect("the server runs");
        client
            .connect_user(name, registration(index).device(device))
            .await
            .expect("the name is free");
        clients.push((name, device, client));
        // Spread the joins over real time, so that the console's chart of the last minute shows a curve.
        sleep(Duration::from_millis(if index < 24 { 40 } else { 900 + 311 * (index as u64 % 5) }))
            .await;
    }
    for index in [3, 17, 29] {
        let (name, device, client) = &clients[index];
        client.disconnect_user(name, Some(device)).await.expect("it was registered");
        sleep(Duration::from_millis(1300)).await;
    }
    let (name, device, client) = &clients[8];
    client.connect_user(name, registration(70).device(device)).await.expect("it is held");
    clients.remove(21); // The client is dropped without closing, so its session expires.
    sleep(Duration::from_millis(3500)).await;
    for index in [3, 28] {
        let (name, device, client) = &clients[index];
        client
            .connect_user(name, registration(index).device(device))
            .await
            .expect("the name is free");
        sleep(Duration::from_millis(1400)).await;
    }
    page.screenshot(Path::new(&path)).await;
    page.close().await;
}

/// A registration with an address from the documentation ranges and sample metadata.
fn registration(index: usize) -> Registration {
    let last = u8::try_from(11 + index * 5 % 240).expect("it is below 251");
    let network = [[203, 0, 113], [198, 51, 100], [192, 0, 2]][index % 3];
    let ip = Ipv4Addr::new(network[0], network[1], network[2], last);
    let port = u16::try_from(40_000 + index * 137 % 20_000).expect("it is a port");
    Registration::new(Ip::Literal(ip.into()), port).meta(details(index))
}

fn details(index: usize) -> Value {
    match index % 4 {
        0 => json!({ "room": ROOMS[index / 4 % ROOMS.len()] }),
        1 => json!({ "room": ROOMS[index / 3 % ROOMS.len()], "status": "away" }),
        2 => json!({ "version": "4.2" }),
        _ => json!({ "room": ROOMS[index / 2 % ROOMS.len()], "level": index % 30 + 1 }),
    }
}

const ROOMS: [&str; 6] = ["lobby", "north-hall", "support", "chess", "design", "night-shift"];

const PEOPLE: [(&str, &str); 42] = [
    ("amara", "phone"),
    ("ben.okafor", "laptop"),
    ("chloe", "default"),
    ("daniel", "laptop"),
    ("élodie", "tablet"),
    ("farid", "phone"),
    ("grace", "laptop"),
    ("grace", "phone"),
    ("hiroshi", "laptop"),
    ("ines", "default"),
    ("jakub", "phone"),
    ("kateryna", "laptop"),
    ("leo", "default"),
    ("mei-ling", "tablet"),
    ("nadia", "phone"),
    ("oskar", "laptop"),
    ("priya", "laptop"),
    ("priya", "phone"),
    ("quentin", "default"),
    ("rosa", "phone"),
    ("samuel", "laptop"),
    ("tariq", "phone"),
    ("uma", "default"),
    ("viktor", "laptop"),
    ("wanjiru", "phone"),
    ("ximena", "tablet"),
    ("yusuf", "laptop"),
    ("zoë", "phone"),
    ("anders", "laptop"),
    ("bruna", "phone"),
    ("carlos", "default"),
    ("dilnoza", "phone"),
    ("emeka", "laptop"),
    ("freya", "tablet"),
    ("gustavo", "phone"),
    ("hana", "laptop"),
    ("ivan", "default"),
    ("josefine", "phone"),
    ("kenji", "laptop"),
    ("lucia", "phone"),
    ("marek", "laptop"),
    ("noor", "tablet"),
];
