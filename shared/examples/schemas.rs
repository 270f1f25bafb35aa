//! Writes the protocol schemas, which the `documents` module generates, to `docs/reference/schema`:
//! `cargo run -p rollcall-shared --features schema --example schemas`.

use std::path::Path;
use std::{fs, io};

fn main() -> io::Result<()> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/schema");
    fs::create_dir_all(&dir)?;
    for (name, content) in rollcall_shared::documents::all() {
        fs::write(dir.join(name), content)?;
    }
    Ok(())
}
