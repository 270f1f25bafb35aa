//! Tests that the web console and the example pages work behind nginx, under the path `/rt/`.

use rollcall_tests::{
    browser::Browser,
    http,
    nginx::Nginx,
    server::{Server, free_port},
};

use crate::end_to_end::console::Console;

#[tokio::test]
async fn the_console_and_the_examples_work_under_a_sub_path() {
    let port = free_port();
    let mut server = Server::advertised(&format!("ws://127.0.0.1:{port}/rt/ws"), &[]);
    let nginx = Nginx::under("/rt/", port, &[server.address()]).await;
    let page = Browser::open("sub-path", &format!("{}/examples/list.html", nginx.http())).await;
    page.wait_equal("the example", "return here.textContent", "1 online").await;

    let key = http::operator_key(&server).await;
    page.goto(&format!("{}/#key={}", nginx.http(), key.trim())).await;
    let console = Console { page };
    console.wait_until_live().await;
    let page = &console.page;
    page.wait_true("the metrics", "return document.getElementById('load').checkVisibility()").await;
    page.assert_no_console_errors().await;
    page.click("#members .member > button").await;
    page.fill("#dialog [name=over]", "1").await;
    page.click("#dialog .danger").await;
    assert!(server.exited().await.success());
}
