//! Hostile usernames in the console: markup is shown as text, and lookalike characters are flagged.

use rollcall_tests::{server::Server, wire::Client};
use serde_json::json;

use crate::end_to_end::console::Console;

#[tokio::test]
async fn markup_in_names_and_meta_is_escaped_and_lookalikes_are_flagged() {
    let server = Server::with_long_timeouts();
    let markup = "<img/src=x/onerror=document.title='taken'>";
    let meta = "</pre><script>document.title = 'taken'</script><b>bold</b>\u{202e}\u{9b}31m";
    let mut stranger = Client::new(&server).await;
    let address = json!({ "ip": "192.0.2.1", "port": 1, "meta": { "a": meta } });
    for (username, device) in [(markup, "<b>phone</b>"), ("\u{430}nn", "default")] {
        let mut payload = address.clone();
        payload["username"] = username.into();
        payload["device"] = device.into();
        stranger.call("ConnectUser", payload).await;
    }
    stranger.register("room/\u{430}\u{43d}\u{43d}\u{430}", 2).await;
    stranger.register("علی\u{200c}رضا", 3).await;
    let console = Console::open("hostile-names", &server).await;
    let names = "return Object.fromEntries([...document.querySelectorAll('#people .person')] \
        .map(row => [row.querySelector('bdi').textContent, row.querySelector('.letters').textContent]))";
    let expected = json!({
        markup: "", "\u{430}nn": "Latin + Cyrillic", "room/\u{430}\u{43d}\u{43d}\u{430}": "",
        "علی\u{200c}رضا": "joined",
    });
    console.page.wait_equal("the names and their warnings", names, expected).await;
    console.page.click("#people .person:has([title^='<img'])").await;
    let displayed =
        "return document.querySelector('#detail pre')?.textContent.includes('</pre><script>')";
    console.page.wait_true("the data in full", displayed).await;
    let made = "return [document.title.includes('taken'), \
        document.querySelectorAll('main :is(img, script, b)').length]";
    console.page.wait_equal("the effects of the markup", made, json!([false, 0])).await;
    console.page.assert_no_console_errors().await;
}
