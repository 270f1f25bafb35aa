//! Where a server finds its limit without a cgroup, and what it asks of the kernel.

use super::*;

#[tokio::test]
async fn a_machine_without_swap_is_guarded_and_keeps_memory_for_its_system() {
    let directory = new_directory();
    let meminfo = directory.path().join("meminfo");
    let set_swap = |kib| fs::write(&meminfo, format!("MemTotal: 65536 kB\nSwapTotal: {kib} kB\n"));
    set_swap(0).unwrap();

    let script = r#"mount --bind "$0" /proc/meminfo && exec "$@""#;
    let wrapper = ["unshare", "--mount", "sh", "-c", script, meminfo.to_str().unwrap()];
    let mut server = Server::on_disk(&["--threads=2"]);
    server.wrap(wrapper.map(str::to_owned).to_vec());
    server.restart();
    let rooms = fill(&server).await;
    assert_eq!(Metrics::of(&server).await.value(LIMIT), (32 << 20) as f64);

    set_swap(1024).unwrap();
    Metrics::wait_for(&server, LIMIT, |bytes| bytes == (64 << 20) as f64).await;
    commit(&server, rooms, Some("a")).await.unwrap();
}

#[tokio::test]
async fn a_stated_limit_is_guarded() {
    let server = Server::on_disk(&["--memory-limit-bytes=32MiB", "--threads=2"]);
    server.wait_for_log("over three quarters of the memory_limit_bytes of 32 MiB").await;
    fill(&server).await;
    assert_eq!(Metrics::of(&server).await.value(LIMIT), (32 << 20) as f64);
}

#[test]
fn huge_pages_are_off_unless_the_allocator_is_asked_for_them() {
    let allows = |process: &str| {
        let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
        status.contains("THP_enabled:\t1")
    };
    let mut server = Server::start();
    assert!(!allows(&server.pid().to_string()));

    server.wrap(vec!["env".to_owned(), "_RJEM_MALLOC_CONF=narenas:2,thp:always".to_owned()]);
    server.restart();
    assert_eq!(allows(&server.pid().to_string()), allows("self"));
}
