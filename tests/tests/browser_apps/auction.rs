//! `examples/auction`, which was built without its runtime's variables: bids reach other pages
//! through the PostgreSQL outbox, and pages survive outages, lags and restores.

use std::time::Duration;

use futures::join;
use rollcall_tests::{browser::Browser, postgres::Postgres};
use rustix::process::Signal;

use crate::browser_apps::{
    assert_no_errors,
    example::{Example, assert_quotes, check_layout},
    shows,
};

#[tokio::test]
async fn pages_follow_the_database_and_work_while_rollcall_is_down() {
    let mut postgres = Postgres::start().await;
    let url = format!("{}?user=rollcall", postgres.database());
    let app = Example::start_with("auction", &[("DATABASE_URL", &url)]).await;
    let open =
        async |name| Browser::open(name, &app.url).await.with_timeout(Duration::from_secs(120));
    let (ann, bob) = &join!(open("auction-ann"), open("auction-bob"));

    // A refill can reset only the lots that have a key. The row without a room is the relay's own.
    let keys = "SELECT count(*) FROM rollcall_outbox.state WHERE room <> ''";
    assert_eq!(postgres.execute(keys).trim(), "3");

    assert_eq!(ann.value(TOKEN_STATUS).await, 401);
    sign_in(ann, "ann", "a password").await;
    shows(ann, "header .pill", "ann").await;
    sign_in(bob, "ann", "another password").await;
    shows(bob, ".login [role=alert]", "This name has another password.").await;
    sign_in(bob, "bob", "a password").await;
    for page in [ann, bob] {
        shows(page, ".card .pill", "Live|Live|Live").await;
    }

    bid(ann, "130").await;
    shows(bob, PRICE, "€130 · ann").await;
    bid(bob, "130").await;
    shows(bob, "#lot-1 [role=alert]", "Bid more than the current price.").await;
    bid(bob, "140").await;
    shows(ann, PRICE, "€140 · bob").await;
    shows(ann, "[role=status]", &format!("{OUTBID}||")).await;
    shows(bob, "[role=status]", "||").await;
    for (price, leader, other) in [("142", ann, bob), ("144", bob, ann)] {
        bid(leader, price).await;
        shows(other, "#lot-1 [role=status]", OUTBID).await;
        shows(leader, "#lot-1 [role=status]", "").await;
    }

    postgres.execute("UPDATE lots SET price = 150 WHERE id = 1");
    for page in [ann, bob] {
        shows(page, PRICE, "€150 · bob").await;
    }
    check_layout(ann, "auction").await;
    assert_no_errors(ann, &["401"]).await;
    assert_no_errors(bob, &[]).await;

    works_during_an_outage(&app, ann, bob).await;
    follows_a_restore(&postgres, ann, bob).await;
    works_while_the_relay_lags(&postgres, ann, bob).await;
    shows_a_missing_key_as_not_live(&postgres, bob).await;
    survives_the_database(&mut postgres, ann, bob).await;
    app.stop().await;
}

async fn works_during_an_outage(app: &Example, ann: &Browser, bob: &Browser) {
    app.signal_servers(Signal::STOP);
    // Ann's room still has the previous version, which must not hide her bid.
    bid(ann, "160").await;
    shows(ann, PRICE, "€160 · ann").await;
    bob.reload().await;
    shows(bob, CARD, "Not live|€160 · ann").await;
    assert_eq!(bob.value(TOKEN_STATUS).await, 200);
    let html = bob.value("return (await fetch('/')).text()").await;
    assert!(html.as_str().expect("a page").contains("<output>€160 · ann</output>"), "{html}");

    bid(ann, "170").await;
    shows(ann, PRICE, "€170 · ann").await;
    app.signal_servers(Signal::CONT);
    shows(bob, CARD, "Live|€170 · ann").await;
}

async fn follows_a_restore(postgres: &Postgres, ann: &Browser, bob: &Browser) {
    postgres.execute(
        "CREATE TABLE backup AS SELECT lots.*, value FROM lots, rollcall_outbox.state
         WHERE id = 1 AND room = 'lots/1'",
    );
    // Only Ann's page has rendered the bid that will be lost.
    bid(ann, "900").await;
    for page in [ann, bob] {
        shows(page, CARD, "Live|€900 · ann").await;
    }
    shows(ann, "#lot-1 button:enabled", "Bid").await;

    // Until the relay has followed the restore, the room has the lost bid, with a higher version.
    postgres.execute(RESTORE);
    bob.reload().await;
    bob.wait_true("a question to the database", HAS_REFRESHED).await;
    shows(bob, CARD, "Not live|€170 · ann").await;

    postgres.execute(REFILL);
    for page in [ann, bob] {
        shows(page, CARD, "Live|€170 · ann").await;
    }
}

async fn works_while_the_relay_lags(postgres: &Postgres, ann: &Browser, bob: &Browser) {
    postgres.execute(
        "UPDATE lots SET price = 800 WHERE id = 1; UPDATE lots SET price = 810 WHERE id = 1",
    );
    shows(bob, CARD, "Live|€810 · ann").await;

    // From here on, no change reaches the room. Its two lost prices must not hide a new bid.
    postgres.execute("ALTER TABLE lots DISABLE TRIGGER publish_lot");
    postgres.execute(RESTORE);
    bid(bob, "180").await;
    shows(bob, CARD, "Not live|€180 · bob").await;

    // Nor must an older value that arrives after the bid.
    postgres.execute(REFILL);
    shows(ann, CARD, "Live|€170 · ann").await;
    shows(bob, CARD, "Not live|€180 · bob").await;

    // The room never had this lost bid, so no change of the room announces the restore.
    postgres.execute(RESTORE);
    shows(bob, CARD, "Live|€170 · ann").await;
    postgres.execute("ALTER TABLE lots ENABLE TRIGGER publish_lot");
}

async fn shows_a_missing_key_as_not_live(postgres: &Postgres, page: &Browser) {
    // The relay deletes a key whose new value is refused.
    postgres.execute(
        "UPDATE lots SET price = 190 WHERE id = 1; SELECT rollcall_outbox.delete('lots/1', 'lot')",
    );
    shows(page, ".card .pill", "Not live|Live|Live").await;
    shows(page, CARD, "Not live|€190 · ann").await;

    postgres.execute("UPDATE lots SET price = 200 WHERE id = 1");
    shows(page, CARD, "Live|€200 · ann").await;
}

async fn survives_the_database(postgres: &mut Postgres, ann: &Browser, bob: &Browser) {
    postgres.crash();
    bid(ann, "210").await;
    let refusal = "Your bid is not confirmed, because the database is unavailable. Try again.";
    shows(ann, "#lot-1 [role=alert]", refusal).await;
    shows(ann, PRICE, "€200 · ann").await;
    let logout = "return (await fetch('/logout', { method: 'POST' })).status";
    assert_eq!(ann.value(logout).await, 503);
    bob.reload().await;
    shows(bob, "main [role=alert]", "The auction is unavailable. This page returns by itself.")
        .await;

    postgres.start_again().await;
    bid(ann, "210").await;
    shows(bob, CARD, "Live|€210 · ann").await;
}

#[test]
fn the_guide_quotes_the_application() {
    let files = "schema.sql src/app/actions.ts src/app/api/token/route.ts src/app/page.tsx \
        src/app/live.tsx src/app/lots.tsx";
    assert_quotes("nextjs", "auction", files);
}

async fn sign_in(page: &Browser, name: &str, password: &str) {
    shows(page, ".login button", "Sign in").await;
    page.fill("[name=name]", name).await;
    page.fill("[name=password]", &format!("{password}\u{e007}")).await;
}

async fn bid(page: &Browser, price: &str) {
    shows(page, "#lot-1 button:enabled", "Bid").await;
    page.fill("#lot-1 [name=price]", &format!("{price}\u{e007}")).await;
}

/// Takes the first lot back without firing its triggers, as a restore does.
const RESTORE: &str = "SET session_replication_role = replica;
    UPDATE lots SET price = backup.price, bidder = backup.bidder, version = backup.version
    FROM backup WHERE lots.id = backup.id";
/// Puts the restored value into the room, as the relay does.
const REFILL: &str = "SELECT rollcall_outbox.set('lots/1', 'lot', value) FROM backup";

/// A card refreshes only once its room has arrived.
const HAS_REFRESHED: &str =
    "return performance.getEntriesByType('resource').some(it => it.name.includes('_rsc'))";

const OUTBID: &str = "You were outbid on Brass telescope.";
const CARD: &str = "#lot-1 .pill, #lot-1 output";
const PRICE: &str = "#lot-1 output";
const TOKEN_STATUS: &str = "return (await fetch('/api/token', { method: 'POST' })).status";
