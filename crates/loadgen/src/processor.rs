//! How long processors have worked for a process, and which processes listen at a port of this machine: as Linux tells
//! it. Elsewhere nothing is known.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::Duration;

/// How long processors have worked for a process, in steps of 10 ms; none for one that is not there.
#[must_use]
pub fn worked(pid: u32) -> Option<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // After the name, which may hold anything: the 14th and 15th field of all, in ticks of 10 ms.
    let mut fields = stat.rsplit(") ").next()?.split_whitespace().skip(11);
    let mut ticks = || fields.next()?.parse::<u64>().ok();
    Some(Duration::from_millis(10 * (ticks()? + ticks()?)))
}

/// The processes that listen at these ports, each once; none unless all are found.
#[must_use]
pub fn listening(ports: &[u16]) -> Option<Vec<u32>> {
    let mut found = Vec::new();
    for port in ports {
        found.push(owner(*listeners(*port).first()?)?);
    }
    found.sort_unstable();
    found.dedup();
    Some(found)
}

/// The number of each socket that listens at this port.
fn listeners(port: u16) -> Vec<u64> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|table| fs::read_to_string(table).ok());
    let tables = tables.into_iter().flatten().collect::<String>();
    tables.lines().filter_map(|line| listener(line, port)).collect()
}

/// The same, if this line of the table of sockets is about such a one.
fn listener(line: &str, port: u16) -> Option<u64> {
    let fields: Vec<_> = line.split_whitespace().collect();
    let here = fields.get(1)?.ends_with(&format!(":{port:04X}")) && *fields.get(3)? == "0A";
    if here { fields.get(9)?.parse().ok() } else { None }
}

/// The process that has this socket open, among those that we may look at.
fn owner(socket: u64) -> Option<u32> {
    let entries = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten();
    let has = |pid: &u32| {
        let files = entries(format!("/proc/{pid}/fd").into());
        files.into_iter().any(|file| fs::metadata(file.path()).is_ok_and(|it| it.ino() == socket))
    };
    let pids = entries("/proc".into());
    pids.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).find(has)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn who_listens_is_found_and_works() {
        let sockets = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port is free"));
        let port = |socket: &TcpListener| socket.local_addr().expect("it is bound").port();
        let ports = sockets.each_ref().map(port);
        assert_eq!(listening(&ports), Some(vec![std::process::id()]));
        drop(sockets);
        assert_eq!(listening(&ports), None);
        let begun = worked(std::process::id()).expect("we are there");
        while worked(std::process::id()) == Some(begun) {}
        assert_eq!(worked(0), None);
    }

    #[test]
    fn a_listener_is_told_from_a_link() {
        let line = |state| {
            format!(
                "   0: 0100007F:1BBD 00000000:0000 {state} 00000000:00000000 00:00000000 00000000     0        0 4711 1"
            )
        };
        assert_eq!(listener(&line("0A"), 7101), Some(4711));
        assert_eq!(listener(&line("0A"), 7102), None);
        assert_eq!(listener(&line("01"), 7101), None);
    }
}
