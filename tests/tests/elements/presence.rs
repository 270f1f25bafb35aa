//! The rows of `<rollcall-presence>`.

use serde_json::json;

use super::app::{App, Library, has_states, sign};
use crate::browser_apps::shows;

#[tokio::test]
async fn a_change_replaces_only_its_members_rows() {
    let app = App::start(Library::Turbo).await;
    app.put("/token", &sign("ann", &json!({ "watch": ["rooms/*"], "register": ["rooms/*"] })));
    app.page(
        "/list",
        "<rollcall-presence room=rooms/list watch><dl>
           <template><dt data-field=name></dt><dd data-field=meta.label></dd></template><dt>end</dt>
         </dl></rollcall-presence>",
    );
    let page = app.open("rows", "/list").await;
    has_states(&page, "live").await;
    let register = async |name: &str, label: &str| {
        let call = format!("connectUser('rooms/list/{name}', {{ meta: {{ label: '{label}' }} }})");
        page.value(&format!("return sharedClient().then((it) => it.{call}).then(() => 0)")).await;
    };

    register("ann", "1").await;
    register("cat", "2").await;
    register("dan", "3").await;
    shows(&page, "dt, dd", "ann|1|cat|2|dan|3|end").await;
    page.value("document.querySelectorAll('[data-member]').forEach((it) => it.className = 'old')")
        .await;

    register("bob", "4").await;
    register("cat", "5").await;
    page.value("sharedClient().then((it) => it.disconnectUser('rooms/list/ann'))").await;
    shows(&page, "dt, dd", "cat|5|dan|3|bob|4|end").await;
    shows(&page, ".old", "dan|3").await;

    // A morph of the list turns Dan's name into other content.
    let morph = "const row = document.querySelector('dt.old');
        row.removeAttribute('data-member'); row.textContent = 'other'";
    page.value(morph).await;
    register("bob", "6").await;
    shows(&page, "dt, dd", "cat|5|dan|3|bob|6|other|end").await;

    // Rows that came from another template are replaced at the next change.
    page.value("document.querySelector('template').innerHTML = '<dt data-field=name></dt>'").await;
    register("eve", "7").await;
    shows(&page, "dt, dd", "cat|dan|bob|eve|other|end").await;
    page.assert_no_console_errors().await;
}

#[tokio::test]
async fn a_nested_element_keeps_its_rows() {
    let app = App::start(Library::Turbo).await;
    app.put("/token", &sign("ann", &json!({ "watch": ["rooms/*"], "register": ["rooms/*"] })));
    app.page(
        "/nested",
        "<rollcall-presence room=rooms/outer><template><div><h2 data-field=name></h2>
           <rollcall-presence room=rooms/inner><template><p data-field=name></p></template>
           </rollcall-presence>
         </div></template></rollcall-presence>",
    );
    let page = app.open("nested", "/nested").await;
    shows(&page, "h2, p", "ann|ann").await;

    page.value("sharedClient().then((it) => it.connectUser('rooms/outer/bob'))").await;
    shows(&page, "h2, p", "ann|ann|bob|ann").await;
}
