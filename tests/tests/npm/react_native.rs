//! The `react-native` export, bundled by Metro and run in Hermes. The `scenarios` test runs there too.

use rollcall_tests::{TEST_TIMEOUT, program::Program, server::Server};
use serde_json::{Value, json};
use tokio::{process::Command, time::timeout};

use crate::{command, evaluate};

#[tokio::test]
async fn native_webassembly_needs_no_polyfill() {
    let server = Server::with(&["--data-bytes", "131072"]);
    let script = format!(
        "const {{ Rollcall }} = await import('rollcall-client/react-native'); {}",
        ECHO.replace("URL", &server.url())
    );
    assert_eq!(evaluate(&script).await, json!([true, "object"]));
}

#[tokio::test]
async fn text_survives_memory_growth_and_the_polyfill_stays_private() {
    let server = Server::with(&["--data-bytes", "131072"]);
    let script = format!("load.react(); {CLIENT} {}", ECHO.replace("URL", &server.url()));
    assert_eq!(in_hermes("app", &script).await, json!([true, "undefined"]));
}

#[tokio::test]
async fn missing_prerequisites_are_named() {
    for (bundle, preparation, advice) in [
        ("without-polywasm", "", "no WebAssembly; install the package polywasm"),
        ("app", "delete globalThis.TextDecoder;", "no TextDecoder; import a polyfill"),
        ("app", "delete globalThis.crypto;", "no crypto.getRandomValues; in React Native, import"),
    ] {
        let script = format!(
            "{preparation} {CLIENT} await Rollcall.connect({{ servers: ['ws://127.0.0.1:1/ws'] }});"
        );
        let error = in_hermes(bundle, &script).await.to_string();
        assert!(error.contains(advice), "{error}");
    }
}

#[tokio::test]
async fn wake_checks_a_silent_connection_at_once() {
    let server = Server::with_long_timeouts();
    // A connection with data in the last second needs no check, so the script repeats the call.
    let script = format!(
        "{CLIENT} const client = await Rollcall.connect({{ servers: ['{}'], timeout: 30000 }}); \
         const sent = []; \
         client.on('message', (it) => it.direction === 'out' && sent.push(JSON.parse(it.text).type)); \
         for (;;) {{ \
             sent.length = 0; \
             client.wake(); \
             if (sent.length > 0) return sent.slice(); \
             await new Promise((resolve) => setTimeout(resolve, 100)); \
         }}",
        server.url()
    );
    assert_eq!(in_hermes("app", &script).await, json!(["Ping"]));
}

/// Runs the body of an async function after a bundle, and returns its result or its error's message.
async fn in_hermes(bundle: &str, body: &str) -> Value {
    let script = format!(
        "(async function () {{ {body} }})().catch((it) => it.message).then((it) => console.log(JSON.stringify(it)))"
    );
    let mut node = Command::new(command("node").as_std().get_program());
    node.args([concat!(env!("CARGO_MANIFEST_DIR"), "/hermes/run.mjs"), bundle, &script]);
    let mut program = Program::start(&mut node);
    // Hermes needs seconds of CPU to translate the WebAssembly module.
    let line = timeout(TEST_TIMEOUT * 3, program.next_line()).await.expect("Hermes prints in time");
    serde_json::from_str(&line.expect("Hermes keeps running")).expect("the result is JSON")
}

const CLIENT: &str = "const { Rollcall } = load.client();";

/// Sends a text that is long enough to make the module's memory grow.
const ECHO: &str = "
    const client = await Rollcall.connect({ servers: ['URL'], timeout: 30000 });
    const room = await client.join('hall', { as: 'ann' });
    const text = 'é😀'.repeat(20000);
    await room.send(text);
    const { value } = await room.next();
    client.close();
    return [value.data === text, typeof WebAssembly];";
